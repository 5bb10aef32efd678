#!/usr/bin/env bash
# Replaces dist/ with the files of a release, which CONTRIBUTING.md lists. MACOS=0 leaves out those for macOS.
#
# GoReleaser builds the binaries, the archives and the system packages. The wheels, the npm packages and the image
# contain the files of those archives. Every timestamp is the commit's.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/prerequisites.sh
source scripts/prerequisites.sh
umask 022

export GO=${GO:-go} MACOS=${MACOS:-1}
need git npm
need_debian x86_64-linux-gnu-gcc gcc-x86-64-linux-gnu libc6-dev-amd64-cross
need_debian aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu libc6-dev-arm64-cross
# The tools' versions and the image's CA certificates determine the checksums.
pinned=(goreleaser=2.11.2 buildah=1.43.0 netavark=1.17.2 wheel=0.48.0 ca-certificates=2026.10.18)
name=package-$(git hash-object --stdin <<<"${pinned[*]}" | cut -c1-8)
(conda_install "$name" "${pinned[@]}") # the subshell keeps its Python out of PATH
tools=$PWD/bin/conda/$name

# The version is the one that idb version prints.
DESCRIBED=$(git describe --tags --always --dirty --abbrev=8)
if [[ $DESCRIBED =~ (^|-g)([0-9a-f]{8})[0-9a-f]*(-dirty)?$ || $DESCRIBED == *-dirty ]]; then
    next=$(sed -n 's/^const nextRelease = "\(.*\)"$/\1/p' cmd/internal/node/version.go)
    version=$next+$(git rev-parse HEAD | cut -c1-8)
    [[ $DESCRIBED != *-dirty ]] || version+=.dirty
else
    version=${DESCRIBED#v}
fi
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
COMMIT_DATE=$(date --utc --date "@$SOURCE_DATE_EPOCH" +%FT%TZ)
export DESCRIBED SOURCE_DATE_EPOCH COMMIT_DATE PACKAGE_VERSION=$version

stage=$PWD/bin/package
summary="The server and command line of ImpossibleDB, a distributed document database"

build_binaries() {
    "$GO" build -o "$stage/sbom" ./scripts/sbom
    sed 's|/usr/local/bin/idb|/usr/bin/idb|; /^#  /d; /^# A node under systemd:$/,/^#$/d' \
        scripts/deploy/idb.service >"$stage/idb.service"
    # A snapshot needs no tag, and publishes nothing. Go already uses every core for one target.
    "$tools/bin/goreleaser" release --snapshot --config scripts/package/goreleaser.yaml --parallelism 1 --timeout 2h
    mv "$stage"/goreleaser/*.{tar.gz,deb,rpm} dist
}

# unpack PLATFORM DIR extracts the archive of a platform, such as linux_amd64.
unpack() {
    mkdir -p "$2"
    tar -xzf "dist/idb_${version}_$1.tar.gz" -C "$2" --no-same-owner
}

# build_wheel PLATFORM TAG… writes a wheel. pip installs its binary as a script, so no Python process wraps it.
build_wheel() {
    local dir=$stage/wheel/$1 release=${version/-dev/.dev0}
    release=${release/-rc./rc}
    local base=$dir/impossibledb_server-$release
    unpack "$1" "$base.dist-info"
    mkdir -p "$base.data/scripts" "$base.dist-info/sboms"
    mv "$base.dist-info/idb" "$base.data/scripts"
    mv "$base.dist-info/idb.cdx.json" "$base.dist-info/sboms"
    cat >"$base.dist-info/METADATA" <<EOF
Metadata-Version: 2.1
Name: impossibledb-server
Version: $release
Summary: $summary
License: MIT
EOF
    printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: false\n' >"$base.dist-info/WHEEL"
    printf 'Tag: py3-none-%s\n' "${@:2}" >>"$base.dist-info/WHEEL"
    "$tools/bin/wheel" pack --dest-dir dist "$dir"
}

# pack_npm PLATFORM NAME FIELDS packs the directory of a platform. The file is renamed, because npm's name for it
# would match dist/impossibledb-*.tgz, with which the tutorial installs the SDK.
pack_npm() {
    local dir=$stage/npm/$1 file
    cat >"$dir/package.json" <<EOF
{
  "name": "$2",
  "version": "$version",
  "description": "$summary",
  "license": "MIT",
  "bin": {"idb": "idb"},
  $3
}
EOF
    file=$(cd "$dir" && npm pack --silent --offline)
    mv "$dir/$file" "dist/idb_${version}_$1.npm.tgz"
}

# build_npm PLATFORM… writes a package for each platform, and one for any, which depends on those.
build_npm() {
    local platform os cpu dependencies=
    for platform in "$@"; do
        os=${platform%_*}
        cpu=${platform#*_}
        cpu=${cpu/amd64/x64}
        unpack "$platform" "$stage/npm/$platform"
        pack_npm "$platform" "@impossibledb/server-$os-$cpu" "\"os\": [\"$os\"], \"cpu\": [\"$cpu\"]"
        dependencies+="${dependencies:+, }\"@impossibledb/server-$os-$cpu\": \"$version\""
    done
    install -D -m 0755 scripts/package/npm-launcher "$stage/npm/any/idb"
    install -m 0644 LICENSE "$stage/npm/any"
    pack_npm any @impossibledb/server "\"optionalDependencies\": {$dependencies}"
}

# Buildah does not start without netavark, although this build uses no network.
buildah() {
    CONTAINERS_HELPER_BINARY_DIR=$tools/lib/podman "$tools/bin/buildah" --storage-driver vfs \
        --root "$stage/image/storage" --runroot "$stage/image/run" "$@"
}

# build_image runs the last stage of the Dockerfile for both architectures. A directory replaces the stage "build".
build_image() {
    local arch files policy=(--signature-policy "$tools/etc/containers/policy.json")
    for arch in amd64 arm64; do
        files=$stage/image/$arch
        unpack "linux_$arch" "$files"
        install -D -m 0755 "$files/idb" "$files/image/usr/local/bin/idb"
        install -D -m 0644 "$tools/ssl/cacert.pem" "$files/image/etc/ssl/certs/ca-certificates.crt"
        install -D -m 0644 -t "$files/image/usr/share/idb" "$files/idb.cdx.json" "$files/LICENSE"
        install -d -m 1777 "$files/image/tmp"
        install -d "$files/data"
        buildah build --quiet "${policy[@]}" --pull=never --platform "linux/$arch" --manifest idb \
            --rewrite-timestamp --label "org.opencontainers.image.version=$version" \
            --build-context "build=$files" --file scripts/deploy/Dockerfile "$files"
    done
    buildah manifest push --quiet "${policy[@]}" --all idb "oci:$stage/image/layout:${version/+/_}"
    tar -cf "dist/idb_${version}_linux.oci.tar" -C "$stage/image/layout" --sort=name --mtime "$COMMIT_DATE" \
        --owner 0 --group 0 --numeric-owner --mode a+rX,go-w blobs index.json oci-layout
    buildah rmi --all --force >/dev/null
}

rm -rf dist "$stage"
mkdir -p dist "$stage"
build_binaries

platforms=(linux_amd64 linux_arm64)
# A static binary runs with either C library.
build_wheel linux_amd64 manylinux_2_17_x86_64 musllinux_1_1_x86_64
build_wheel linux_arm64 manylinux_2_17_aarch64 musllinux_1_1_aarch64
if [ "$MACOS" != 0 ]; then
    platforms+=(darwin_amd64 darwin_arm64)
    # Go 1.26 requires macOS 12.
    build_wheel darwin_amd64 macosx_12_0_x86_64
    build_wheel darwin_arm64 macosx_12_0_arm64
fi
build_npm "${platforms[@]}"
build_image
chmod a+r client/typescript/{package.json,README.md} # npm packs their modes, which depend on the clone's umask
bash scripts/sdks.sh package
install -m 0644 scripts/monitoring/{alerts.yaml,grafana.json} dist

(cd dist && LC_ALL=C && sha256sum -- * >"$stage/SHA256SUMS")
mv "$stage/SHA256SUMS" dist
rm -rf "$stage"
ls -l dist

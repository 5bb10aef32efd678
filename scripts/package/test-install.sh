#!/usr/bin/env bash
# Installs each Linux package of dist/ in a temporary directory, with its own installer and without Go in PATH, and
# runs the README's tour with it. It needs root and an amd64 machine.
#
# Emulation is slow, so of the arm64 packages only the archive runs the tour. The others must install the same binary.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/prerequisites.sh
source scripts/prerequisites.sh

need dpkg npm python3 curl ip unshare
need_debian jq jq
need_debian rpm rpm
need_debian skopeo skopeo
need_debian umoci umoci
need_debian qemu-aarch64 qemu-user
bash scripts/drivers.sh install

dist=$PWD/dist
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; wait; rm -rf "$work"' EXIT
"${GO:-go}" test -c -vet=off -o "$work/manual.test" ./cmd/idb

mkdir "$work/path"
for dir in ${PATH//:/ }; do
    ln -s "$dir"/* "$work/path" 2>/dev/null || true # the first of each name stays
done
rm -f "$work"/path/{go,gofmt,idb}
export PATH=$work/path GOCACHE=off GOMODCACHE=off

fail() {
    echo "$*" >&2
    exit 1
}

# install_KIND ARCH DIR installs a package in an empty directory, and sets binary. It also sets idb, if the package's
# command is another file.

install_archive() {
    tar -xzf "$dist"/idb_*_linux_"$1".tar.gz -C "$2"
    binary=$2/idb
    ! ldd "$binary" >/dev/null 2>&1 || fail "the binary is not static"
    grep -q "$(sha256sum <"$binary" | cut -c1-64)" "$2/idb.cdx.json" || fail "the SBOM describes another binary"
    grep -q '"pkg:golang/github.com/hashicorp/raft@' "$2/idb.cdx.json" || fail "the SBOM lacks Go modules"
    grep -q '"pkg:npm/svelte@' "$2/idb.cdx.json" || fail "the SBOM lacks npm packages"
}

# add_shell DIR lets a package's scripts run with DIR as their root.
add_shell() {
    install -D /dev/null "$1/dev/null"
    { echo /bin/sh && ldd /bin/sh | grep -o '/[^ ]*'; } | xargs cp --parents --dereference --target-directory "$1"
}

check_system_files() {
    local file
    for file in etc/idb.yaml usr/lib/{systemd/system/idb.service,sysusers.d/idb.conf,tmpfiles.d/idb.conf} \
        usr/share/{bash-completion/completions/idb,doc/idb/configuration.md,doc/idb/copyright,idb/idb.cdx.json}; do
        [ -s "$1/$file" ] || fail "/$file is missing"
    done
}

install_deb() {
    add_shell "$2"
    mkdir -p "$2/var/lib/dpkg"
    dpkg --root "$2" --log "$2/dpkg.log" --force-architecture --path-include '*' --install "$dist"/idb_*_"$1".deb
    cmp scripts/package/reload.sh "$2/var/lib/dpkg/info/idb.postinst"
    grep -qx /etc/idb.yaml "$2/var/lib/dpkg/info/idb.conffiles" || fail "an upgrade would replace /etc/idb.yaml"
    check_system_files "$2"
    binary=$2/usr/bin/idb
}

install_rpm() {
    add_shell "$2"
    rpm --root "$2" --ignorearch --install "$dist"/idb-*."${machine[$1]}".rpm
    [ "$(rpm --root "$2" --query --configfiles idb)" = /etc/idb.yaml ] || fail "an upgrade would replace /etc/idb.yaml"
    check_system_files "$2"
    binary=$2/usr/bin/idb
}

# The command runs the image's entrypoint in its root, as its user and with its environment.
install_image() {
    local config=$2/bundle/config.json
    skopeo --override-arch "$1" copy --quiet "oci-archive:$(echo "$dist"/idb_*.oci.tar)" "oci:$2/layout:idb"
    umoci unpack --image "$2/layout:idb" "$2/bundle"
    [ "$(jq .process.user.uid "$config")" = 10001 ] || fail "the image's user is not the Helm chart's"
    grep -q 'BEGIN CERTIFICATE' "$2/bundle/rootfs/etc/ssl/certs/ca-certificates.crt" || fail "the image has no CAs"
    mkdir "$2/bundle/rootfs/proc"
    binary=$2/bundle/rootfs/usr/local/bin/idb
    idb=$2/idb
    jq -r --arg root "$2/bundle/rootfs" --arg unshare "$(command -v unshare)" '.process | "#!/bin/sh",
        @sh "exec env -i \(.env) \($unshare) --mount-proc --root \($root) --wd /data \\",
        @sh "--setuid \(.user.uid) --setgid \(.user.gid) \(.args) \"$@\""' "$config" >"$idb"
    chmod +x "$idb"
}

install_wheel() {
    local foreign=()
    [ "$1" = amd64 ] || foreign=(--platform manylinux_2_17_aarch64 --only-binary :all: --target "$2/arm64")
    python3 -m venv "$2"
    "$2/bin/pip" install --quiet --disable-pip-version-check --no-index --find-links "$dist" "${foreign[@]}" \
        impossibledb-server
    binary=$2/bin/idb
    [ "$1" = amd64 ] || binary=$2/arm64/bin/idb
}

npm_install() {
    npm install --offline --no-audit --no-fund --cache "$work/npm-cache" --prefix "$@"
}

install_npm() {
    local foreign=()
    [ "$1" = amd64 ] || foreign=(--force)
    npm_install "$2" --global "${foreign[@]}" "$dist"/idb_*_linux_"$1".npm.tgz
    binary=$2/bin/idb
}

install_npm-launcher() {
    npm_install "$2" "$dist"/idb_*_{any,linux_"$1"}.npm.tgz
    binary=$2/node_modules/@impossibledb/server-linux-x64/idb
    idb=$2/node_modules/.bin/idb
    [ "$idb" -ef "$2/node_modules/@impossibledb/server/idb" ] || fail "the command is not the launcher"
}

# tour IDB runs README.md in a network namespace.
tour() {
    local log=$work/tour.log
    (cd cmd/idb && IDB_TEST_BINARY=$1 "$work/manual.test" -test.v -test.run '^TestManual$/^README.md$') >"$log" ||
        fail "$(cat "$log")"
    ! grep 'skipped, because' "$log" || fail "the tour is incomplete"
    grep -m1 -- '--- PASS: TestManual/README.md' "$log"
}

# check_signal IDB checks that SIGTERM reaches the server, which then exits with 0.
check_signal() {
    local deadline=$((SECONDS + 60))
    "$1" dev --port 0 >"$work/dev.log" 2>&1 &
    server=$!
    until grep -qs Ctrl-C "$work/dev.log"; do
        [ $SECONDS -lt $deadline ] || fail "idb dev does not start: $(cat "$work/dev.log")"
        sleep 0.1
    done
    kill "$server"
    wait "$server" || fail "idb dev exits with $? after SIGTERM"
    server=
    rm "$work/dev.log"
}

# check_unit ROOT starts a node with the unit's command line and the package's settings.
check_unit() {
    local start
    start=$(sed -n 's/^ExecStart=//p' "$1/usr/lib/systemd/system/idb.service")
    # shellcheck disable=SC2016 # the inner shell expands them
    unshare --net --pid --fork --kill-child bash -ec '
        ip link set lo up
        chroot "$1" $2 &
        "$1/usr/bin/idb" cluster init --nodes 127.0.0.1:7400 --timeout 60s
        "$1/usr/bin/idb" put users ada {}
        "$1/usr/bin/idb" upgrade-check "$1/var/lib/idb"' - "$1" "${start//%S//var/lib}" >"$work/unit.log" 2>&1 ||
        fail "$(cat "$work/unit.log")"
}

(cd dist && sha256sum --check --quiet SHA256SUMS)
[ "$(find dist -type f | wc -l)" = $(($(wc -l <dist/SHA256SUMS) + 1)) ] || fail "SHA256SUMS lacks a file"
for file in scripts/monitoring/*; do
    cmp "$file" "$dist/${file##*/}"
done

declare -A machine=([amd64]=x86_64 [arm64]=aarch64)
for package in amd64/{archive,deb,rpm,image,wheel,npm,npm-launcher} arm64/{archive,deb,rpm,image,wheel,npm}; do
    echo "== $package"
    arch=${package%/*}
    idb=
    mkdir -p "$work/$package"
    "install_${package#*/}" "$arch" "$work/$package"
    cmp "$binary" "$work/$arch/archive/idb"
    [ -x "$binary" ] || fail "the binary is not executable"
    if [ "$arch" = amd64 ]; then
        tour "${idb:-$binary}"
        check_signal "${idb:-$binary}"
    fi
done
check_unit "$work/amd64/deb"

echo "== arm64/archive under emulation"
printf '#!/bin/sh\nexec qemu-aarch64 %s "$@"\n' "$work/arm64/archive/idb" >"$work/emulated"
chmod +x "$work/emulated"
tour "$work/emulated"

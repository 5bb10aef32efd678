#!/usr/bin/env bash
# Builds dist/: a static program in an archive, its SBOM, and packages for Debian and Red Hat, all for the kind
# of machine that this is. Then it runs what the Debian package holds. It needs gcc.
set -euo pipefail
cd "$(dirname "$0")"

# nfpm makes packages of both kinds from one description, without their build tools.
nfpm=github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0

root=$(cd ../.. && pwd)
go=${GO:-go}
ARCH=$($go env GOHOSTARCH)
described=$(git describe --tags --always --dirty 2>/dev/null || echo unknown)
# A package's version begins with a digit; before the first tag there is none.
case $described in
v[0-9]*) VERSION=${described#v} ;;
*) VERSION=0.1.0~$described ;;
esac
STAGE=$(mktemp -d)
trap 'rm -rf "$STAGE"' EXIT
LICENSE=$(head -1 "$root/LICENSE")
LICENSE=${LICENSE% License}
export ARCH VERSION LICENSE

# Static, and still with cgo: the storage engine keeps its memory outside of Go with it. Names of hosts
# and users are looked up by Go, because the C library needs its shared files for that.
(cd "$root" && CGO_ENABLED=1 $go build -trimpath -tags netgo,osusergo \
    -ldflags "-s -w -linkmode external -extldflags -static -X github.com/impossibledb/idb/cmd/internal/node.Version=$described" \
    -o "$STAGE/idb" ./cmd/idb)
sed 's|/usr/local/bin/idb|/usr/bin/idb|; /^#  /d; /^# A node under systemd:$/,/^#$/d' "$root/scripts/deploy/idb.service" >"$STAGE/idb.service"
"$STAGE/idb" completion bash >"$STAGE/completion.bash"
(cd "$root" && $go run ./scripts/sbom "$STAGE/idb" "$described" cmd/internal/dashboard) >"$STAGE/idb.cdx.json"

dist=$root/dist
rm -rf "$dist"
mkdir -p "$dist"
tar -C "$STAGE" --owner=0 --group=0 -czf "$dist/idb_${VERSION}_linux_$ARCH.tar.gz" idb idb.cdx.json
cp "$STAGE/idb.cdx.json" "$dist/idb_${VERSION}_linux_$ARCH.cdx.json"
cp -r nfpm.yaml idb.yaml reload.sh ../deploy/idb.sysusers ../deploy/idb.tmpfiles "$root/LICENSE" "$root/docs" "$STAGE"
for kind in deb rpm; do
    (cd "$STAGE" && $go run "$nfpm" package --packager $kind --target "$dist/")
done

# The list of an RPM's files is not compressed.
grep -qa idb.cdx.json "$dist"/*.rpm || { echo "package: the RPM has no SBOM" >&2; exit 1; }
if command -v dpkg-deb >/dev/null; then
    bash try.sh "$dist"/*.deb
fi
ls -l "$dist"

#!/usr/bin/env bash
# try.sh FILE.deb: looks at a package, unpacks it into a folder, and starts a node with the
# settings and the arguments that the package has, on ports that are free.
set -euo pipefail

fail() { echo "package: $*" >&2; exit 1; }

dir=$(mktemp -d)
node=
stop() {
    [ -z "$node" ] || kill "$node" 2>/dev/null || true
    [ -z "$node" ] || wait "$node" 2>/dev/null || true
    rm -rf "$dir"
}
trap stop EXIT

[ "$(dpkg-deb --field "$1" Package)" = idb ] || fail "its name is not idb"
[ "$(dpkg-deb --info "$1" conffiles)" = /etc/idb.yaml ] || fail "an upgrade would replace /etc/idb.yaml"
dpkg-deb --extract "$1" "$dir"
unit=$dir/usr/lib/systemd/system/idb.service
exec=$(sed -n 's/^ExecStart=//p' "$unit")
[ "${exec%% *}" = /usr/bin/idb ] || fail "the unit starts ${exec%% *}"
for kind in sysusers tmpfiles; do
    [ -s "$dir/usr/lib/$kind.d/idb.conf" ] || fail "$kind.d/idb.conf is missing"
done
! ldd "$dir/usr/bin/idb" >/dev/null 2>&1 || fail "the program is not static"
sbom=$dir/usr/share/idb/idb.cdx.json
sum=$(sha256sum <"$dir/usr/bin/idb")
grep -q "${sum%% *}" "$sbom" || fail "the SBOM is missing, or describes another program"
for part in golang/github.com/hashicorp/raft npm/svelte; do
    grep -q "\"pkg:$part@" "$sbom" || fail "the SBOM lacks $part"
done
port=$((20000 + RANDOM % 12000))
while (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null || (exec 3<>"/dev/tcp/127.0.0.1/$((port + 1))") 2>/dev/null || (exec 3<>"/dev/tcp/127.0.0.1/$((port + 2))") 2>/dev/null; do
    port=$((20000 + RANDOM % 12000))
done
sed -i "s/:7400/:$port/; s/:7401/:$((port + 1))/; s/:7402/:$((port + 2))/" "$dir/etc/idb.yaml"
# The unit's own line, in the folder instead of the system's root.
args=${exec#* }
args=${args//\/etc\//$dir/etc/}
args=${args//%S/$dir/var/lib}
mkdir -p "$dir/var/lib"
# shellcheck disable=SC2086 # arguments without spaces
"$dir/usr/bin/idb" $args >"$dir/log" 2>&1 &
node=$!
export IDB_ADDR=127.0.0.1:$port
if ! "$dir/usr/bin/idb" cluster init --nodes "$IDB_ADDR" --timeout 60s >/dev/null 2>"$dir/init" || ! kill -0 "$node"; then
    cat "$dir/init" "$dir/log" >&2
    fail "the node does not start"
fi
"$dir/usr/bin/idb" put users ada '{"name":"Ada"}' >/dev/null
"$dir/usr/bin/idb" get users ada | grep -q '"name":"Ada"' || fail "it does not find what was written"
"$dir/usr/bin/idb" upgrade-check "$dir/var/lib/idb" >/dev/null || fail "it would refuse its own directory"
echo "package: $("$dir/usr/bin/idb" version) starts, writes and reads"

#!/usr/bin/env bash
# Moves a data directory and a backup from the amd64 binary of dist/ to the arm64 binary, which runs under qemu-user,
# and back. Both must find the data consistent, and return the same results. It needs root and an amd64 machine.
# shellcheck disable=SC2016 # the $ in single quotes are query operators
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/prerequisites.sh
source scripts/prerequisites.sh

if [ "${1:-}" != --isolated ]; then
    need ip unshare python3
    need_debian qemu-aarch64 qemu-user
    # These tests pin the bytes that Apply stores. On arm64, the compiler fuses multiplications and additions.
    GOARCH=arm64 CGO_ENABLED=1 CC=aarch64-linux-gnu-gcc "${GO:-go}" test -count 1 -vet=off -tags netgo,osusergo \
        -exec 'qemu-aarch64 -L /usr/aarch64-linux-gnu' -run 'Frozen|Golden' ./fsm/{geo,index,vector} ./fsm/search/...
    exec unshare --net bash scripts/package/test-arm64.sh --isolated
fi
ip link set lo up

work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill -9 "$server"; wait; rm -rf "$work"' EXIT
for arch in amd64 arm64; do
    mkdir "$work/$arch"
    tar -xzf dist/idb_*_linux_$arch.tar.gz -C "$work/$arch"
done
gzip -dc testdata/cities.ndjson.gz >"$work/cities"
cd "$work"
export IDB_TIMEOUT=5m

# The command line always runs on the server's architecture.
idb() { "${program[@]}" "$@"; }

# start ARCH DIR starts a server on a data directory.
start() {
    local deadline=$((SECONDS + 300))
    program=("$work/$1/idb")
    [ "$1" = amd64 ] || program=(qemu-aarch64 "${program[@]}")
    echo "== $(idb version) on $2"
    rm -f log
    "${program[@]}" dev --data "$2" --shards 2 >log 2>&1 &
    server=$!
    until grep -qs Ctrl-C log; do
        if ! kill -0 "$server" || [ $SECONDS -gt $deadline ]; then
            cat log >&2
            exit 1
        fi
        sleep 0.2
    done
}

# stop SIGNAL stops the server. After KILL, the next one replays the Raft log.
stop() {
    kill "-$1" "$server"
    wait "$server" 2>/dev/null || [ "$1" = KILL ]
    server=
}

# cities COUNTRIES prints cities with a number, and a vector that is too long for every search to be exact.
cities() {
    grep -E "\"country\":\"($1)\"" cities | python3 -c '
import json, random, sys
for line in sys.stdin:
    city = json.loads(line)
    numbers = random.Random(city["_id"])
    city["area"] = numbers.uniform(1, 500)
    city["embedding"] = [numbers.gauss(0, 1) for _ in range(32)]
    print(json.dumps(city))'
}

# query ARGUMENT… prints a query and its result, which must not be empty.
query() {
    echo "idb $*"
    idb "$@" | grep .
}

results() {
    local vector
    vector="[$(seq -s, -15 16)]"
    query find cities --fields -_version,-_createdAt,-_updatedAt
    query find cities '{"country":"NO","area":{"$gt":400}}' --sort -area --fields area --require-index
    query find cities --near 10.7,59.9 --within 800km --fields name
    query search cities 'sandvika akureiri' --fuzzy --fields name
    query search cities --vector "$vector" --exact --fields name
    query search cities --vector "$vector" --candidates 1000 --fields name
}

# verify FILE checks the replicas and indexes, and compares the results with those in a file.
verify() {
    idb check
    results >actual
    diff "$1" actual
    echo "$(wc -l <actual) lines equal $1"
}

start amd64 data
cities 'IS|NO|NZ' | idb import cities -
idb index create cities country,-area --wait 5m
idb index create cities location --geo --wait 5m
idb index create cities name,region --search --wait 5m
idb index create cities embedding --vector 32 --wait 5m
stop TERM
start amd64 data
cities DK | idb import cities -
results >amd64.results
idb backup create amd64.backup
stop KILL

start arm64 restored-on-arm64
idb backup restore amd64.backup
verify amd64.results
stop TERM

start arm64 data
verify amd64.results
cities 'SE|FJ' | idb import cities -
idb update cities --where '{"country":"NO"}' '{"$mul":{"area":1.1}}'
idb delete cities IS/00021
results >arm64.results
idb backup create arm64.backup
stop KILL

start amd64 data
verify arm64.results
stop TERM

start amd64 restored-on-amd64
idb backup restore arm64.backup
verify arm64.results
stop TERM

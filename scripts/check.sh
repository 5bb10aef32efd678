#!/usr/bin/env bash
# Static checks: gofmt, vet, staticcheck, known vulnerabilities. A tool that
# cannot be had (no network and not in the module cache) is skipped and said so;
# CHECK_STRICT=1 makes that a failure.
set -uo pipefail
cd "$(dirname "$0")/.."

failed=0
skipped=0

step() { printf '== %s\n' "$*"; }
fail() { printf 'check: %s\n' "$*" >&2; failed=1; }
skip() { printf 'check: skipped: %s\n' "$*" >&2; skipped=1; }

step gofmt
unformatted=$(git ls-files -co --exclude-standard '*.go' | xargs gofmt -l)
if [ -n "$unformatted" ]; then
    printf '%s\n' "$unformatted"
    fail "these files are not gofmt-ed (run gofmt -w on them)"
    exit 1
fi

step go vet
go vet ./... || fail "go vet found something"
go vet -tags mongofailpoints ./router/protocol/mongo || fail "go vet found something in the fail points"
guests=(./client/plugin/go/... ./client/plugin/examples/...)
GOOS=wasip1 GOARCH=wasm go vet "${guests[@]}" || fail "go vet found something in the plugins"

# The tools are pinned in a module of their own, so that they are no part of
# the product's go.mod.
tools=bin/tools
mkdir -p "$tools"
have() {
    local log
    if log=$(go build -C scripts/tools -o "../../$tools/" "$1" 2>&1); then
        return 0
    fi
    printf '%s\n' "$log" | tail -3 >&2
    skip "$1 cannot be built (no network, and not in the module cache?)"
    return 1
}

step staticcheck
if have honnef.co/go/tools/cmd/staticcheck; then
    "$tools/staticcheck" ./... || fail "staticcheck found something"
    GOOS=wasip1 GOARCH=wasm "$tools/staticcheck" "${guests[@]}" || fail "staticcheck found something in the plugins"
fi

# The types of Kubernetes are in a module of their own too.
step deployment files
if log=$(go test -C scripts/deploy -c -o ../../$tools/ . 2>&1); then
    log=$(go test -C scripts/deploy . 2>&1) || { printf '%s\n' "$log"; fail "a file in scripts/deploy is wrong"; }
else
    printf '%s\n' "$log" | tail -3 >&2
    skip "scripts/deploy cannot be tested (no network, and not in the module cache?)"
fi

step module checksums
go mod verify || fail "a module in the cache is not what go.sum says"

step govulncheck
if have golang.org/x/vuln/cmd/govulncheck; then
    # VULNDB may name a mirror or a local copy: https://… or file:///…
    log=$("$tools/govulncheck" ${VULNDB:+-db "$VULNDB"} ./... 2>&1)
    code=$?
    case $code in
    0) printf '%s\n' "$log" | tail -1 ;;
    3)
        printf '%s\n' "$log"
        fail "govulncheck found a vulnerability that this code reaches"
        ;;
    *)
        printf '%s\n' "$log" | tail -1 >&2
        skip "the vulnerability database cannot be read (set VULNDB to a copy, file:///…)"
        ;;
    esac
fi

if [ "$skipped" = 1 ] && [ "${CHECK_STRICT:-0}" = 1 ]; then
    fail "some checks were skipped, and CHECK_STRICT=1"
fi
[ "$failed" = 0 ] && echo "check: all good"
exit "$failed"

#!/usr/bin/env bash
# Runs make targets of each SDK whose toolchain is installed, and names the others.
#
#   sdks.sh TARGET…
#
# The target "conformance" runs the suite of testdata/conformance. CLIENTS selects SDKs. With CI set, a missing
# toolchain is an error.
set -euo pipefail
cd "$(dirname "$0")/.."

has_toolchain() {
    case $1 in
    go) true ;;
    typescript) command -v npm && node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)' ;;
    python) python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 10))' ;;
    rust) command -v cargo ;;
    esac >/dev/null 2>&1
}

present=
missing=
clients=${CLIENTS:-typescript python rust}
for sdk in ${clients//,/ }; do
    if [[ ! $sdk =~ ^(go|typescript|python|rust)$ ]]; then
        echo "there is no SDK $sdk (CLIENTS selects among go, typescript, python and rust)" >&2
        exit 2
    fi
    if has_toolchain "$sdk"; then present="$present $sdk"; else missing="$missing $sdk"; fi
done
if [ -z "$present" ]; then
    echo "no toolchain is installed for CLIENTS=$clients" >&2
    exit 2
fi
if [ "$present" = " go" ] && [[ $* != *conformance ]]; then
    echo "make test and make check cover the Go client" >&2
    exit 2
fi
[ "${PLANTED:-}" != 0 ] || PLANTED=

for target in "$@"; do
    if [ "$target" = conformance ]; then
        # The clients mostly wait for elections and timeouts, so all run at once.
        run=TestConformance
        # Go splits a pattern at each / and | outside parentheses.
        [ -z "${RUN:-}" ] || run="^TestConformance\$//(${RUN/\//)/(})"
        [ -z "${PLANTED:-}" ] || run=TestPlantedBugs
        ${GO:-go} test ./cmd/internal/proof/conformance -count 1 -timeout 20m -parallel 3 -run "$run" ${PLANTED:+-v -planted} \
            -idb "$PWD/bin/idb" -clients "$present"
        continue
    fi
    for sdk in $present; do
        [ "$sdk" = go ] && continue
        printf '== %s: %s\n' "$sdk" "$target"
        make --no-print-directory -C "client/$sdk" "$target"
    done
done

if [ -n "$missing" ]; then
    echo "SDKs left out, because their toolchain is not installed:$missing"
    [ -z "${CI:-}" ]
fi

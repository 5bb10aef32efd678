#!/usr/bin/env bash
# Runs the fuzz targets below the directories in the argument (as in fsm,txn), or all of them, for FUZZTIME each.
set -euo pipefail
cd "$(dirname "$0")/.."

time=${FUZZTIME:-20s}
if [[ ! $time =~ ^([0-9.]+(ms|s|m|h))+$|^[0-9]+x$ ]]; then
    echo "FUZZTIME=$time is neither a duration such as 20s, nor a count such as 1000x" >&2
    exit 2
fi

targets() { git grep --untracked -oE '^func Fuzz[A-Za-z0-9_]+' -- "$@"; }

IFS=', ' read -ra dirs <<<"${1:-.}"
for dir in "${dirs[@]}"; do
    if ! targets "$dir" >/dev/null; then
        echo "there is no fuzz target in $dir" >&2
        exit 2
    fi
done

# The targets of a package share one program.
linked=$(mktemp -d)
trap 'rm -rf "$linked"' EXIT
keep_linked="bash '$PWD/scripts/keep-linked.sh' '$linked'"

# fuzz DIR TARGET runs one target. By default, minimizing one new input can take a whole minute.
fuzz() {
    go test -vet=off -toolexec "$keep_linked" -run '^$' -fuzz "^$2\$" -fuzztime "$time" -fuzzminimizetime 100x "$1" </dev/null |
        tee "$linked/output"
}

# Before Go 1.27, the end of -fuzztime can itself be reported as a failure (go.dev/issue/75804).
failed_at_deadline() { grep -qx '    context deadline exceeded' "$linked/output"; }

count=0
failed=()
while IFS=: read -r file declaration; do
    dir=./$(dirname "$file")
    target=${declaration#func }
    echo "== $dir $target"
    if ! fuzz "$dir" "$target"; then
        { failed_at_deadline && fuzz "$dir" "$target"; } || failed+=("$target")
    fi
    count=$((count + 1))
done < <(targets "${dirs[@]}")
echo "fuzz: $count targets, $time each, ${#failed[@]} failed ${failed[*]:-}"
[ "${#failed[@]}" = 0 ]

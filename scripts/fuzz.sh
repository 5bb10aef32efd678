#!/usr/bin/env bash
# Runs the fuzz targets below the directories in the arguments, or all of them, for FUZZTIME each.
set -euo pipefail
cd "$(dirname "$0")/.."

time=${FUZZTIME:-20s}

# The targets of a package share one program.
linked=$(mktemp -d)
trap 'rm -rf "$linked"' EXIT
keep_linked="bash '$PWD/scripts/keep-linked.sh' '$linked'"

count=0
failed=()
while IFS=: read -r file declaration; do
    dir=./$(dirname "$file")
    target=${declaration#func }
    echo "== $dir $target"
    # By default, minimizing one new input can take a whole minute.
    go test -vet=off -toolexec "$keep_linked" -run '^$' -fuzz "^$target\$" -fuzztime "$time" -fuzzminimizetime 100x "$dir" </dev/null ||
        failed+=("$target")
    count=$((count + 1))
done < <(git grep --untracked -oE '^func Fuzz[A-Za-z0-9_]+' -- "$@")
echo "fuzz: $count targets, $time each, ${#failed[@]} failed ${failed[*]:-}"
[ "$count" -gt 0 ] && [ "${#failed[@]}" = 0 ]

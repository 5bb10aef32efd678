#!/usr/bin/env bash
# Runs the parts of make test-all or make bench-all, and prints one table.
#
#   parts.sh test|bench            runs the parts that have not yet passed on these sources
#   parts.sh test|bench a,b        runs these parts, even if they have passed
#   parts.sh test|bench list       describes the parts
#
# A part is a function part_NAME in test-parts.sh or bench-parts.sh. Its log and result are kept in bin/parts.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/prerequisites.sh
source scripts/prerequisites.sh

tier=${1:?usage: parts.sh test|bench [PART,…|list]}
selection=${2:-}
definitions=scripts/$tier-parts.sh
export GO=${GO:-go}

# Variables of the calling make would override those that a part gives to its own.
unset MAKEFLAGS MAKELEVEL PARTS

if [ "$selection" = --execute ]; then
    # shellcheck source=/dev/null
    source "$definitions"
    "part_$3"
    exit
fi

# describe prints the name of each part, and the comment above it.
describe() {
    awk '/^part_.*\(\) \{/ { sub(/^part_/, ""); sub(/\(.*/, ""); printf "%-18s%s\n", $0, comment }
        { comment = substr($0, 3) }' "$definitions"
}

if [ "$selection" = list ]; then
    describe
    exit
fi

parts=$(describe | cut -d' ' -f1)
selected=$(tr -s ', ' '\n' <<<"$selection" | awk 'NF && !seen[$0]++')
if [ -n "$selection" ] && [ -z "$selected" ]; then
    echo "PARTS=$selection names no part" >&2
    exit 2
fi
for part in $selected; do
    grep -qxF -- "$part" <<<"$parts" || {
        echo "there is no part $part (make $tier-all PARTS=list names them)" >&2
        exit 2
    }
done

# content prints the hash of the working tree, without the new inputs that fuzzers leave.
content() (
    index=$(git rev-parse --git-path index)
    export GIT_INDEX_FILE=$PWD/bin/parts/index.$$
    trap 'rm -f "$GIT_INDEX_FILE"' EXIT
    cp -p "$index" "$GIT_INDEX_FILE"
    git add --update
    git add --all --ignore-errors -- ':(exclude,glob)**/testdata/fuzz/**' 2>/dev/null || true
    git write-tree
)

# options prints the variables that the scripts and the Makefile read, except those that only locate something.
options() {
    local places='APPS_DIR|BEANIE|CHROMIUM|CI|DLT_SOURCES|.*_TESTS|GO|LLAMA_SERVER|MONGOD|MONGOENGINE|MONGOOSE|PORT|TMPDIR|VERSION|WORKDIR'
    # shellcheck disable=SC2016 # the $ are the pattern's
    git grep -ohE '\$\{[A-Z_]+:?[-+=]|\$\((if|or) \$\([A-Z_]+|^[A-Z_]+ \?=' -- 'scripts/*.sh' Makefile |
        grep -oE '[A-Z_]+' | grep -vxE "$places" | sort -u
}

# An option can make a part test less, so results with one are kept apart.
settings=
for variable in IDB_TEST_SEED $(options); do
    [ -z "${!variable:-}" ] || settings+=" $variable=${!variable}"
done

# Results belong to a commit, and to the changes that are not yet committed.
mkdir -p bin/parts
tree=$(content)
sources=$(git rev-parse --short=8 HEAD)
[ "$tree" = "$(git rev-parse 'HEAD^{tree}')" ] || sources+=+${tree:0:8}
results=bin/parts/$tier/$sources
[ -z "$settings" ] || results+=-$(git hash-object --stdin <<<"$settings" | cut -c1-8)
mkdir -p "$results"
make --silent build

limit=30m
[ "$tier" = test ] || limit=4h

# left_out PART prints the Go tests that name this part in their skip message, but did not pass in it.
left_out() {
    local mark="PARTS=$1)" log=$results/$1.log test
    [ "$tier" = test ] || return 0
    grep -F "$mark" "$log" || true
    # shellcheck disable=SC2016 # the $ are awk's
    { git grep --untracked -lzF "$mark" -- '*_test.go' || true; } |
        xargs -0 -r awk -v mark="$mark" '/^func / { name = $2; sub(/\(.*/, "", name) }
            name ~ /^Test/ && /\.Skipf?\(/ && index($0, mark) { print name }' |
        while read -r test; do
            grep -qF -- "--- PASS: $test " "$log" || echo "$test did not run"
        done
}

run() {
    local part=$1 log=$results/$1.log began=$SECONDS status=0 result skipped
    echo "== $part"
    rm -f "$results/$part.result"
    timeout --kill-after 30s "$limit" bash scripts/parts.sh "$tier" --execute "$part" </dev/null >"$log" 2>&1 &
    # timeout has its own process group, which Ctrl-C does not reach.
    trap 'kill $!; wait; exit 130' HUP INT TERM
    wait $! || status=$?
    trap - HUP INT TERM
    if [ "$(content)" != "$tree" ]; then
        echo "the sources changed while $part ran, so it has no result (to edit meanwhile, use a second worktree)" >&2
        exit 1
    fi
    case $status in
    0) result=passed ;;
    124 | 137) result=TIMEOUT ;;
    *) result=FAILED ;;
    esac
    skipped=$(left_out "$part")
    if [ $result = passed ] && [ -n "$skipped" ]; then
        result=SKIPPED
        printf 'This part must run these tests:\n%s\n' "$skipped" >>"$log"
    fi
    echo "$result $((SECONDS - began))" >"$results/$part.result"
    if [ "$tier" = bench ]; then
        cat "$log"
    elif [ $result != passed ]; then
        tail -n 30 "$log"
    fi
}

passed() { grep -qs '^passed ' "$results/$1.result"; }

if [ -n "$selection" ]; then
    for part in $selected; do run "$part"; done
else
    for part in $parts; do passed "$part" || run "$part"; done
fi

printf '\nmake %s-all on %s; the logs are in %s\n%-18s%-9s%s\n' "$tier" "$sources${settings:+ with$settings}" "$results" PART RESULT TIME
for part in $parts; do
    if [ -e "$results/$part.result" ]; then
        read -r result seconds <"$results/$part.result"
        printf '%-18s%-9s%d:%02d\n' "$part" "$result" $((seconds / 60)) $((seconds % 60))
    else
        printf '%-18s%s\n' "$part" "not run"
    fi
done
for part in ${selected:-$parts}; do passed "$part" || exit 1; done

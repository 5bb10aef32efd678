#!/usr/bin/env bash
# Runs a tool for go test -toolexec, and keeps each package's latest test program in a directory.
# Go caches compiled packages but links the programs again in each run, which would take a quarter of make test.
#
#   keep-linked.sh DIRECTORY TOOL ARGUMENT…
set -euo pipefail
directory=$1
shift
[[ $1 == */link && ${2:-} == -o ]] || exec "$@"

# The build ID is a hash of all inputs. The first line of the import configuration names the package.
output=$3
previous=
for argument in "$@"; do
    [[ $argument != -buildid=* ]] || id=${argument#*=}
    [ "$previous" != -importcfg ] || package=$(sed -n '1s/^packagefile \([^=]*\)=.*/\1/p' "$argument")
    previous=$argument
done
prefix=$directory/${package//\//_}@
kept=$prefix${id//\//}

link_or_copy() { ln "$1" "$2" 2>/dev/null || cp "$1" "$2"; }

if [ -f "$kept" ]; then
    link_or_copy "$kept" "$output"
    exit
fi
"$@"
mkdir -p "$directory"
rm -f "$prefix"*

# The programs take 3 GiB together, which a small disk needs for the tests.
free_kib=$(df -Pk "$directory" | awk 'NR == 2 { print $4 }')
if [ "$free_kib" -gt $((10 << 20)) ]; then
    link_or_copy "$output" "$kept.$$"
    mv "$kept.$$" "$kept"
fi

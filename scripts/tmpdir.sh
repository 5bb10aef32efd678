#!/usr/bin/env bash
# Prints the directory for the temporary files of make test: TMPDIR, or else /dev/shm if it has 4 GiB free and
# can hold programs. The tests start hundreds of nodes, whose writes to a disk cost much CPU time.
set -euo pipefail

memory_is_usable() {
    local free_kib
    [ -w /dev/shm ] || return 1
    ! grep -qs ' /dev/shm .*noexec' /proc/mounts || return 1
    free_kib=$(df -Pk /dev/shm | awk 'NR == 2 { print $4 }')
    [ "$free_kib" -gt $((4 << 20)) ]
}

if [ -z "${TMPDIR:-}" ] && memory_is_usable; then
    echo /dev/shm
else
    echo "${TMPDIR:-/tmp}"
fi

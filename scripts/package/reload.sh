#!/bin/sh
# The user idb and its folders for keys and backups. They stay when the package is removed.
if [ -f /usr/lib/sysusers.d/idb.conf ] && command -v systemd-sysusers >/dev/null; then
    systemd-sysusers idb.conf && systemd-tmpfiles --create idb.conf || true
fi
# systemd reads the unit again. A node that runs goes on with the program that it has,
# so that the administrator decides when nodes restart: one at a time.
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

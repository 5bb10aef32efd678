#!/bin/sh
# Applies the migrations and the policies, and generates the types. It is safe to run again.
#
#   sh db/setup.sh [ADDRESS]    an administrator's address; by default that of idb dev --data .idb
set -eu
cd "$(dirname "$0")/.."
export IDB_ADDR="${1:-idb://admin@127.0.0.1:7400/?password_file=.idb/admin.password}"

# The server may still be starting.
attempts=0
until error=$(idb role list --timeout 2s 2>&1); do
    attempts=$((attempts + 1))
    if [ "$attempts" -ge 10 ]; then
        printf '%s\nIs the database running, with --data and --test-users? README.md has its command.\n' "$error" >&2
        exit 1
    fi
    sleep 1
done

idb migrate up --dir db/migrations

# prepare COLLECTION TYPE
prepare() {
    idb policy set "$1" --file "db/$1.policy.json"
    idb role grant member read,write --on "$1"
    if [ -f main.py ]; then
        idb schema types "$1" --name "$2" --sdk --language python >"db/$1_gen.py"
    else
        idb schema types "$1" --name "$2" --sdk --language typescript >"db/$1_gen.ts"
    fi
}

prepare lists List
prepare items Item

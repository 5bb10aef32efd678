#!/usr/bin/env bash
# Writes datadir-v8.tar.gz, backup-v8.tar.gz and datadir-v8.txt with idb of commit e818b4ba: the
# data directories of three nodes that were killed, a full and an incremental backup of them, and
# a transcript of what that build returned. Needs Python with PyMongo.
#   IDB=/path/to/that/idb PORT=21000 ./datadir-v8.sh
set -eu
out=$(cd "$(dirname "$0")" && pwd)
program=$IDB port=${PORT:-21000} pid=
unset IDB
work=$(mktemp -d)
trap 'kill -9 $pid 2>/dev/null; rm -rf "$work"' EXIT
export IDB_ADDR=127.0.0.1:$port,127.0.0.1:$((port + 10)),127.0.0.1:$((port + 20)) IDB_TIMEOUT=2m
idb() { "$program" "$@"; }
start() {
  "$program" dev --nodes 3 --port "$port" --data "$work/d" 2>"$work/log" >&2 & pid=$!
  idb cluster status --check --wait 2m >/dev/null
}
load() { # FIRST LAST
  for i in $(seq "$1" "$2"); do
    printf '{"_id":"%s/%d","n":%d,"email":"u%d@example.org","name":"%s v%d.%d","tags":["t%d","t%d"],"specs":{"k%d":%d},"due":{"$date":"2999-01-01T00:00:00Z"}%s}\n' \
      "$(echo DE FR IS US | cut -d' ' -f$((i % 4 + 1)))" "$i" "$i" "$i" "$([ $((i % 2)) = 0 ] && echo App || echo app)" $((i % 12)) "$i" \
      $((i % 5)) $((i % 7)) $((i % 3)) "$i" "$([ $((i % 10)) = 0 ] && echo ",\"phone\":$i,\"status\":\"open\"")"
  done >"$work/items.ndjson"
  idb import items "$work/items.ndjson"
}

start
idb collection create items --separator / --retention forever
idb collection create accounts --unique email --retention forever
load 1 60
index() { idb index create items "$@" --wait 2m; }
index n,-email --name compound
index tags --name multikey --include n
index email --name unique --no-duplicates
index phone --name sparse --sparse --no-duplicates
index status --name partial --where '{"status":"open"}'
index n,status --name global --global
index due --name ttl --expire-after 1h
index name --name collated --collation '{"locale":"en","strength":2,"numericOrdering":true}'
index 'specs.$**' --name wildcard
index email,n --name hidden --hidden
idb put accounts ada '{"email":"ada@example.org","balance":{"$numberDecimal":"100.10"}}'
idb put accounts :7 '{"email":"bob@example.org","balance":50}'
"${PYTHON:-python3}" - "$((port + 3))" <<'PY'
import sys
import pymongo
shop = pymongo.MongoClient("127.0.0.1", int(sys.argv[1])).shop
shop.orders.insert_many({"_id": i, "sku": f"s{i}", "total": i * 10} for i in range(1, 6))
shop.orders.create_index("sku", unique=True)
shop.orders.create_index([("total", "hashed")])
shop.orders.create_index([("note", "text")])
shop.orders.create_index([("place", "2dsphere")])
shop.command("create", "large", viewOn="orders", pipeline=[{"$match": {"total": {"$gt": 30}}}])
PY
mkdir "$work/b"
idb backup key "$work/b/key" # only encrypted backups have users; the key protects nothing else
idb backup create "$work/b/backup" --key-file "$work/b/key" --keep 1h
idb cluster groups --set 4 --wait 20m # moves partitions
kill -TERM $pid; wait $pid || true    # what is above is flushed, what follows is in the log only
start
load 61 80
echo fixture-password >"$work/password"
idb role grant icelanders read --on items --prefix IS/
idb user create admin --role admin --password-file "$work/password"
export IDB_USER=admin IDB_PASSWORD_FILE=$work/password
idb user create saga --role icelanders --password-file "$work/password"
idb txn -e 'update accounts :7 {"$inc":{"balance":5}}; delete items DE/4; update items IS/2 {"$set":{"email":"new@example.org"}}'
idb backup create "$work/b/backup" --key-file "$work/b/key"

# Each section is a command line, with tabs between its words, and the command's output.
run() { (IFS=$'\t'; echo "# $*"); idb "$@"; }
by() { run find items "$2" --hint "$1" --sort n --fields n "${@:3}"; }
{
  for c in items accounts shop.orders; do run scan $c; run index list $c -o json; done
  by compound '{"n":{"$gt":75}}'
  by multikey '{"tags":"t6"}'
  by unique '{"email":"new@example.org"}'
  by sparse '{"phone":70}'
  by partial '{"status":"open"}'
  by global '{"n":65}'
  by ttl '{"due":{"$gt":{"$date":"2998-01-01T00:00:00Z"}},"n":{"$lt":6}}'
  by collated '{"name":{"$gte":"APP v10","$lt":"APP v12"}}' --collation '{"locale":"en","strength":2,"numericOrdering":true}'
  by wildcard '{"specs.k1":{"$gt":70}}'
  run history accounts :7
} >"$out/datadir-v8.txt"
kill -9 $pid; wait

rm -f "$work"/d/*/LOCK "$work"/d/*/probe
archive() { tar -C "$1" --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -c . | gzip -9n >"$out/$2"; }
archive "$work/d" datadir-v8.tar.gz
archive "$work/b" backup-v8.tar.gz
ls -l "$out"

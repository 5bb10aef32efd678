#!/usr/bin/env bash
# Writes the files of release 0.3.0 (commit 6aeefc8a), with every feature that stores something:
#
#   datadir-v9.tar.gz            the directories of three nodes that were killed (format 8, cluster level 4)
#   datadir-v9-encrypted.tar.gz  the same, encrypted (format 9), and their master key
#   backup-v9.tar.gz             a full and an incremental backup, and their key
#   datadir-v9.txt               commands, and what that build returned when it was started on the directories
#
# Needs Go, curl, and Python with PyMongo and the Python SDK.
#   IDB=/path/to/that/idb PORT=21000 ./datadir-v9.sh
set -eu
out=$(cd "$(dirname "$0")" && pwd)
program=$IDB port=${PORT:-21000} python=${PYTHON:-python3} pid= peer=
unset IDB
work=/tmp/idb-v9 # the catalog stores this path
mkdir "$work"
trap 'kill -9 $pid $peer 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"
here=127.0.0.1:$port there=127.0.0.1:$((port + 100))
export IDB_ADDR=$here,127.0.0.1:$((port + 10)),127.0.0.1:$((port + 20)) IDB_TIMEOUT=2m
idb() { "$program" "$@"; }
start() { # DIRECTORY FLAGS
  "$program" dev --nodes 3 --port "$port" --data "$@" >&2 & pid=$!
  idb cluster status --check --wait 2m >/dev/null
}
crash() { kill -9 $pid; wait $pid || true; }
eventually() { # TEXT ARGUMENTS: waits until a command prints the text
  for _ in $(seq 600); do
    if idb "${@:2}" 2>&1 | grep -qF -- "$1"; then return; fi
    sleep 0.2
  done
  echo "idb ${*:2} does not print $1" >&2
  exit 1
}
archive() {
  rm -f "$1"/*/LOCK "$1"/*/probe
  tar -C "$1" --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -c . | gzip -9n >"$out/$2"
}
load() { # FIRST LAST
  for i in $(seq "$1" "$2"); do
    printf '{"_id":"%s/%d","n":%d,"email":"u%d@example.org","name":"App v%d","tags":["t%d","t%d"],"specs":{"k%d":%d},' \
      "$(echo DE FR IS US | cut -d' ' -f$((i % 4 + 1)))" "$i" "$i" "$i" "$i" $((i % 5)) $((i % 7)) $((i % 3)) "$i"
    printf '"due":{"$date":"2999-01-01T00:00:00Z"},"about":"word%d running","place":[%d,10],"embedding":[1,%d]%s}\n' \
      $((i % 9)) "$i" "$i" "$([ $((i % 10)) = 0 ] && echo ",\"phone\":$i,\"status\":\"open\"")"
  done | idb import items -
}

start plain
echo fixture-password >password
idb user create admin --role admin --password-file password
export IDB_USER=admin IDB_PASSWORD_FILE=$work/password
idb cluster settings --retention 87600h --user-rate 100000 --audit-retention 87600h

# Indexes and options.
idb collection create items --separator / --retention forever
load 1 20
index() { idb index create items "$@" --wait 2m; }
index n,-email --name compound
index tags --name multikey --include n
index email --name unique --unique
index phone --name sparse --sparse --unique
index status --name partial --where '{"status":"open"}'
index n,status --name global --global
index due --name ttl --ttl 1h
index name --name collated --collation '{"locale":"en","strength":2,"numericOrdering":true}'
index 'specs.$**' --name wildcard
index email:hashed --name hashed
index email,n --name hidden --hidden
index about --name text --text
index about --name search --search --language english
index place --name geo --geo
index embedding --name vector --vector 2 --similarity euclidean --include n
idb index mode items auto --max-indexes 30
idb collection create accounts --unique email --keep-versions 5 --collation '{"locale":"en","strength":2}'
idb put accounts ada '{"email":"ada@example.org","balance":{"$numberDecimal":"100.10"}}'
idb put accounts :7 '{"email":"bob@example.org","balance":50}'
idb collection create ordered --insertion-order
idb collection create capped --capped-size 1MiB --capped-documents 2
for id in c a b; do
  idb put ordered $id '{}'
  idb put capped $id '{}'
done

# Rules for writes.
idb schema set accounts '{"required":["email"]}'
idb schema set accounts '{"required":["email"],"properties":{"balance":{"minimum":0}}}'
idb put invoices i1 '{"account":"ada","owner":"saga","card":"4111111111111111","notes":"late"}'
idb put invoices i2 '{"account":7,"owner":"bob"}'
idb reference add invoices account accounts --on-delete cascade
idb policy set invoices '{"roles":{"member":{"read":{"owner":"$$user.id"},"hidden":["notes"],"masked":[{"path":"card","keepLast":4}]}}}'
idb audit on accounts
idb stream create events
idb stream append events ada '[{"type":"opened"},{"type":"deposited","data":{"amount":50}}]'

# Readers of the change feed.
idb view create open items '[{"$match":{"status":"open"}},{"$project":{"n":1}}]'
idb view create totals invoices '[{"$group":{"_id":"$owner","n":{"$sum":1}}}]' --materialized
idb consumer create billing ordered --keep 240h
idb sink create archive ordered "$work/sink" --keep 240h
idb sink pause archive
idb put ordered 0 '{}'

# Plugins.
mkdir tally
(cd "$out" && go run plugin-v9.go "$work/tally")
idb registry keygen team
idb registry init registry --key team.key
idb registry publisher add registry acme team.pub --key team.key
idb plugin publish tally registry --key team.key
idb registry build registry --key team.key
idb registry add team "$work/registry" --public-key team.pub
idb collection create hooked
idb collection create sums
idb plugin install tally --grant
idb put hooked h1 '{"n":1}'
idb plugin call tally add 5
eventually '"n":1' get sums triggers

# Jobs, and names that have changed.
idb put people ada '{"name":"Ada King","price":12}'
idb put people u17 '{"name":"To Erase","price":1}'
idb privacy erase u17 --field people:_id --grace 0s --yes
idb branch create trial people --job-id trial
mkdir migrations
cat >migrations/0001_cents.yaml <<'EOF'
steps:
  - update: {collection: people, update: {$mul: {price: 100}}}
EOF
cat >migrations/0002_split.yaml <<'EOF'
steps:
  - expand:
      collection: people
      forward:
        first: {$first: {$split: [$name, " "]}}
        last: {$last: {$split: [$name, " "]}}
      reverse:
        name: {$concat: [$first, " ", $last]}
EOF
idb migrate up
idb put drafts d1 '{"n":1}'
idb collection rename drafts renamed
idb put dropped d1 '{"n":2}'
idb collection drop dropped --yes

# What only drivers and SDKs store.
"$python" - "$port" <<'PY'
import datetime
import sys

import pymongo
from impossibledb import Client, MasterKey

port = int(sys.argv[1])
mongo = pymongo.MongoClient("127.0.0.1", port + 3, username="admin", password="fixture-password")
shop = mongo.shop
shop.orders.insert_many({"_id": i, "total": i * 10} for i in range(1, 6))
shop.orders.update_one({"_id": 1}, {"$inc": {"total": 1}})  # leaves a session record
shop.create_collection("weather", timeseries={"timeField": "at", "metaField": "station"})
shop.weather.insert_one({"_id": 1, "at": datetime.datetime(2020, 1, 1), "station": "north", "degrees": 4})
mongo.admin.command("setQuerySettings", {"find": "orders", "filter": {"total": 1}, "$db": "shop"}, settings={"reject": True})

db = Client(f"idb://127.0.0.1:{port}", user="admin", password="fixture-password")
fields = db.field_encryption([MasterKey.local(bytes(range(32)))])
fields.create_vault()
db.collection("patients").put("ada", {"email": fields.encrypt_deterministic("clinic", "email", "ada@example.org")})
db.close()
PY

# Identities.
idb role grant member read --on items --prefix IS/
idb role grant member read,write --on invoices
idb user create saga --role member --password-file password
idb provider set corp --issuer https://127.0.0.1:1 --audience idb --user email --scim userName --role staff=member
idb role grant provisioner provision --on '*'
key=$(idb key create scim --role provisioner)
curl -fsS "127.0.0.1:$((port + 2))/scim/v2/corp/Users" -H "Authorization: Bearer $key" \
  --json '{"schemas":["urn:ietf:params:scim:schemas:core:2.0:User"],"userName":"ada@example.org"}'
idb cert revoke --serial 5c1f09e2d4a7

# A paused link in both directions, with a conflict.
"$program" dev --port $((port + 100)) --data peer >&2 & peer=$!
IDB_USER='' IDB_PASSWORD_FILE='' idb cluster status --check --wait 2m --addr $there >/dev/null
IDB_USER='' IDB_PASSWORD_FILE='' idb user create admin --role admin --password-file password --addr $there
idb put posts p1 '{"title":"Hello","likes":1}' --addr $there
idb link create blog posts --source $there --two-way --source-name us --target-name eu --rule posts:likes=counter --wait 2m
for at in $here $there; do idb link pause blog --addr $at; done
for at in $here $there; do idb update posts p1 "{\"\$set\":{\"title\":\"$at\"},\"\$inc\":{\"likes\":1}}" --addr $at; done
for at in $here $there; do idb link resume blog --addr $at; done
eventually '"likes":3' get posts p1
eventually title conflict list
idb link pause blog
kill -9 $peer

mkdir backups
idb backup key backups/key
idb backup create backups/backup --key-file backups/key --keep 1h
idb backup schedule "$work/scheduled" --every 168h
eventually full backup list "$work/scheduled"
idb cluster groups --set 4 --wait 20m # moves partitions
kill -TERM $pid
wait $pid || true # what is above is flushed, what follows is in the log only
start plain
load 21 30
idb txn -e 'update accounts :7 {"$inc":{"balance":5}}; delete items DE/4; update items IS/2 {"$set":{"email":"new@example.org"}}'
idb backup create backups/backup --key-file backups/key
crash
archive plain datadir-v9.tar.gz
archive backups backup-v9.tar.gz

cp -r plain encrypted
head -c 32 /dev/urandom | base64 >encrypted/master.key
chmod 600 encrypted/master.key
start encrypted --encryption-key-file encrypted/master.key
idb encryption rotate
idb put encrypted e1 '{"n":1}' # in the log only
crash
archive encrypted datadir-v9-encrypted.tar.gz

# Each section is a command line, with tabs between its words, then its output, then its exit code unless
# that is 0. A command line may begin with IDB_USER=NAME. The variable `only` selects fields of the output.
keep() {
  "$python" -c '
import json, sys
for line in sys.stdin:
    fields = json.loads(line)
    print(json.dumps({name: fields[name] for name in sys.argv[1].split(",") if name in fields}, separators=(",", ":")))' "$1"
}
run() {
  (IFS=$'\t'; echo "# $*")
  status=0
  if [[ $1 = IDB_USER=* ]]; then env "$1" "$program" "${@:2}"; else idb "$@"; fi >output || status=$?
  if [ -n "${only:-}" ]; then keep "$only" <output; else cat output; fi
  [ $status = 0 ] || echo "exit $status"
}
write() { only=_id run "$@"; }
by() { run find items "$2" --hint "$1" --sort n --fields n "${@:3}"; }
start plain
{
  for c in items accounts invoices people trial.people renamed shop.orders shop.weather patients posts; do run scan $c; done
  run index list items -o json
  run index mode items
  by compound '{"n":{"$gt":25}}'
  by multikey '{"tags":"t6"}'
  by unique '{"email":"new@example.org"}'
  by sparse '{"phone":30}'
  by partial '{"status":"open"}'
  by global '{"n":25}'
  by ttl '{"due":{"$gt":{"$date":"2998-01-01T00:00:00Z"}},"n":{"$lt":6}}'
  by collated '{"name":{"$gte":"APP v9","$lt":"APP v12"}}' --collation '{"locale":"en","strength":2,"numericOrdering":true}'
  by wildcard '{"specs.k1":{"$gt":20}}'
  by hashed '{"email":"u7@example.org"}'
  run find items '{"$text":{"$search":"word3"}}' --sort n --fields n
  run search items 'word5 runs' --limit 3 --fields n
  run search items --vector '[1,22]' --limit 1 --fields n
  run find items --near 24.1,10 --limit 2 --fields n
  run find open --sort n
  run find accounts '{"email":"ADA@example.org"}' --fields email
  write put items DE/99 '{"email":"u1@example.org"}'
  write put accounts eve '{"email":"ada@example.org"}'
  write put accounts eve '{"email":"eve@example.org","balance":-1}'
  write put invoices i3 '{"account":"nobody"}'
  write put capped d '{}'
  for c in ordered capped; do only=_id run find $c; done
  write stream append events ada '{"type":"closed"}' --if-version 1
  write stream append events ada '{"type":"closed"}' --if-version 2
  only=type,version,data run stream read events ada
  run IDB_USER=saga find invoices
  run IDB_USER=saga get items IS/2
  run IDB_USER=saga get items FR/1
  write put people bob '{"name":"Bob Stone"}'
  only=name,first,last run get people bob
  run scan system.migrations
  run plugin call tally add 2
  write put hooked h2 '{"n":2}'
  only=n,marked run get hooked h2
  write delete accounts :7
  write get invoices i2
  for kind in user role key provider; do run $kind list -o json; done
  run cert revoked -o json
  run cluster settings
  echo "# Backups do not contain what follows."
  run audit list --collection accounts --kind write --limit 1 -o json
  run history items IS/2
  run history people u17
  run schema history accounts -o json
  run vault export -
  run conflict list -o json
  run registry list -o json
  only=name,state run link list -o json
  only=name,collection,state,destination run sink list -o json
  only=event,collection,document run consumer read billing --limit 1
  only=id,kind,state run job show trial -o json
  write collection undrop dropped
  run get dropped d1
} >"$out/datadir-v9.txt"
ls -l "$out"

# The shell environment of TestManual. The test sets PROGRAM (idb), ROOT (the repository), DRIVERS
# and MONGOD, and starts the shell in an empty directory.
set -o pipefail
mkdir bin tmp
ln -s "$PROGRAM" bin/idb
ln -s "$ROOT/testdata" testdata
ln -s "$DRIVERS/node_modules" node_modules
# Plugins in Go are built with the caches of the real home directory.
export GOCACHE=${GOCACHE:-$(go env GOCACHE)} GOMODCACHE=${GOMODCACHE:-$(go env GOMODCACHE)}
export PATH=$PWD/bin:$PATH TMPDIR=$PWD/tmp HOME=$PWD/tmp DO_NOT_TRACK=1
WORK=$PWD
declare -A pids commands

report_exit_code() {
    local code=$?
    echo "<exit code $code>"
    return $code
}

# hidden runs the commands of a test comment, and fails if any of them does.
hidden() {
    local failed=0
    trap 'failed=1' ERR
    eval "$1"
    trap - ERR
    return $failed
}

finish() {
    kill -9 $(jobs -pr) 2>/dev/null
    wait
}

# eventually repeats a command until it succeeds, for up to a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@"; do
        [ $SECONDS -lt $deadline ] || { echo "timed out: $*"; return 1; }
        sleep 0.02
    done
}

installed() {
    case $1 in
    python) "$DRIVERS/python/bin/python" -c 'import pymongo' ;;
    node) command -v node && [ -d node_modules/mongodb ] ;;
    mongod) [ -n "$MONGOD" ] ;;
    *) command -v "$1" ;;
    esac >/dev/null 2>&1
}

run_file() {
    case $1 in
    tab.mts)
        local sdk=$ROOT/client/typescript
        mkdir -p tab/node_modules && mv "$1" tab && ln -sfn "$sdk" tab/node_modules/impossibledb &&
            "$sdk/node_modules/.bin/tsc" --strict --skipLibCheck --module nodenext --target es2022 \
                --typeRoots "$sdk/node_modules/@types" --types node "tab/$1" &&
            NO_COLOR=1 node tab/tab.mjs
        ;;
    tab.py) PYTHONPATH=$ROOT/client/python/src "$ROOT/client/python/.venv/bin/python" "$1" ;;
    tab.go) go build -C "$ROOT" -trimpath -ldflags '-s -w' -o "$WORK/bin/tab" "$WORK/$1" && tab ;;
    *.py) "$DRIVERS/python/bin/python" "$1" ;;
    *.mjs) node "$1" ;;
    esac
}

# serve MACHINE COMMAND... starts a server, and returns when it is ready or has failed.
serve() {
    local machine=$1 log=$WORK/tmp/$1.$RANDOM.log ready='started|Ctrl-C'
    shift
    # A node that joins for the first time is ready when the cluster knows that it waits.
    [[ $* == *--join* && ! -d $WORK/data/$machine ]] && ready='admit'
    commands[$machine]=$(printf '%q ' "$@")
    "$@" >"$log" 2>&1 &
    pids[$machine]=$!
    eventually grep -qsE "$ready|^idb: " "$log" || { cat "$log"; return 1; }
    ! grep '^idb: ' "$log"
}

systemctl() {
    if [ "$1" != start ]; then
        kill "${pids[$MACHINE]}" && wait "${pids[$MACHINE]}" || return
    fi
    [ "$1" = stop ] || eval "serve $MACHINE ${commands[$MACHINE]}"
}

background() {
    "$@" >"$WORK/tmp/background.log" 2>&1 &
    pids[background]=$!
    eventually test -s "$WORK/tmp/background.log"
}

# The remaining functions are for the test comments of the pages.

interrupt() {
    [ -n "${pids[background]}" ] || return 0
    kill "${pids[background]}" || { cat "$WORK/tmp/background.log"; return 1; }
    wait "${pids[background]}" || true
}

dev() { serve dev idb dev "$@"; }

start_node() { serve "$1" idb node "${@:2}"; }

# cluster [INIT FLAGS] starts the three nodes of docs/deployment.md.
cluster() {
    local n
    for n in 1 2 3; do
        start_node n$n --id n$n --data "$WORK/data/n$n" \
            --client-addr 127.0.0.$n:7400 --peer-addr 127.0.0.$n:7401 --http-addr 127.0.0.$n:7402 || return
    done
    export IDB_ADDR=127.0.0.1:7400,127.0.0.2:7400,127.0.0.3:7400
    idb cluster init --nodes $IDB_ADDR "$@" && idb cluster status --check --wait 60s >/dev/null
}

crash() {
    local machine
    for machine in "$@"; do
        kill -9 "${pids[$machine]}"
        wait "${pids[$machine]}" 2>/dev/null
    done
    return 0
}

# wipe crashes machines and deletes their data.
wipe() {
    crash "$@"
    (cd "$WORK/data" && rm -r "$@")
}

# admin creates the user ada and logs in.
admin() {
    echo 'a password for tests' >ada.password
    idb user create ada --role admin --password-file ada.password &&
        export IDB_USER=ada IDB_PASSWORD_FILE=ada.password
}

# now prints a time that is after all earlier writes and before all later ones.
now() {
    idb put moments now '{}' >/dev/null && sleep 0.002 &&
        idb put moments now '{}' | sed 's/.*"_updatedAt":"\([^"]*\)".*/\1/'
    sleep 0.002
}

# first_match VARIABLE PATTERN COMMAND... sets the variable to the first match in the output.
first_match() {
    [[ $("${@:3}") =~ $2 ]] && printf -v "$1" %s "${BASH_REMATCH[0]}"
}

# slow_query COLLECTION starts a query that runs for minutes, and sets QUERY to its ID.
slow_query() {
    idb aggregate "$1" --timeout 10m '[{"$lookup":{"from":"'"$1"'","let":{"id":"$_id"},"as":"x","pipeline":[
        {"$match":{"$expr":{"$eq":["$$id",{"$reduce":{"input":{"$range":[0,200]},"initialValue":0,"in":"$$this"}}]}}}]}},
        {"$group":{"_id":"$x"}}]' >/dev/null 2>&1 &
    eventually first_match QUERY 'n1:[0-9]+' idb query list
}

# open_transaction COLLECTION ID locks a document in a transaction, and sets TXN to its ID.
open_transaction() {
    mkfifo tmp/shell
    exec 7<>tmp/shell
    idb shell <&7 >/dev/null 2>&1 &
    printf 'begin\nget-for-update %s %s\n' "$1" "$2" >&7
    eventually first_match TXN '[0-9a-f]{12,}-[0-9a-f]+' idb txn list
}

# mongodb_source starts a MongoDB replica set with one document in shop.orders.
mongodb_source() {
    mkdir tmp/mongod
    "$MONGOD" --dbpath tmp/mongod --replSet rs --bind_ip 127.0.0.1 --nounixsocket >tmp/mongod.log &
    "$DRIVERS/python/bin/python" - <<'END'
from pymongo import MongoClient
MongoClient("127.0.0.1", directConnection=True).admin.command(
    "replSetInitiate", {"_id": "rs", "members": [{"_id": 0, "host": "127.0.0.1:27017"}]})
MongoClient("127.0.0.1", replicaSet="rs").shop.orders.insert_one({"total": 30})
END
}

# secure_cluster MACHINE HOST DIR starts a one-node cluster with its own CA in DIR, and the user ada.
secure_cluster() {
    local addr="idb://$2:7400/?tls_ca=$3/ca.pem"
    echo 'a password for tests' >ada.password
    idb cert cluster "$1" --dir "$3" &&
        start_node "$1" --id "$1" --data "$WORK/data/$1" --client-addr "$2:7400" --peer-addr "$2:7401" --http-addr "$2:7402" \
            --tls-ca "$3/ca.pem" --tls-cert "$3/$1.pem" --tls-key "$3/$1.key" &&
        IDB_TLS_CA=$3/ca.pem idb cluster init --nodes "$2:7400" --shards 2 &&
        idb user create ada --role admin --password-file ada.password --addr "$addr"
}

# start_writer ADDRESS... increments one field at whichever cluster accepts it, and logs each success.
# The field has no counter rule, so a promotion before the last write has arrived loses an increment.
start_writer() {
    idb put writes count '{"n":0}' --addr "$1" || return
    while [ ! -e tmp/stop ]; do
        for addr in "$@"; do
            while [ ! -e tmp/stop ] && idb update writes count '{"$inc":{"n":1}}' --addr "$addr"; do
                echo "$addr" >>tmp/acknowledged
            done
        done
    done >/dev/null 2>&1 &
    pids[writer]=$!
}

# await_writes ADDRESS waits until the writer's last three successes were at that cluster.
await_writes() { eventually last_writes_at "$1"; }

last_writes_at() { [ "$(tail -n 3 tmp/acknowledged 2>/dev/null | grep -cF "$1")" = 3 ]; }

# check_writer ADDRESS stops the writer, and compares the field with the number of its successes.
check_writer() {
    touch tmp/stop
    wait "${pids[writer]}"
    echo "acknowledged: $(wc -l <tmp/acknowledged)"
    idb get writes count --addr "$1" | grep "\"n\":$(wc -l <tmp/acknowledged)}"
}

# prints PATTERN COMMAND... succeeds if the output has the pattern.
prints() { [[ $("${@:2}" 2>&1) =~ $1 ]]; }

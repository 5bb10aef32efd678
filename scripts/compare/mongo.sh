#!/bin/bash
# Point reads, updates and equality queries by MongoDB's protocol: idb and,
# if MONGOD names its program, MongoDB itself; and by idb's own protocol. One server each, in turn, each
# from an empty disk; every acknowledged write is on it. The rows "without driver" are of clients that speak
# the protocol themselves: on one machine with the servers, the driver takes most of the processor time.
#
#   mongo.sh                          two rounds
#   PEERS=mongod mongo.sh             one of them
#
# ROUNDS, DUR, WARM, KEYS, CLIENTS, NOBUILD: as of compare.sh.
set -eu
P=$(cd "$(dirname "$0")" && pwd)
W=${WORKDIR:-$P}
ROUNDS=${ROUNDS:-2} DUR=${DUR:-8s} WARM=${WARM:-2s} KEYS=${KEYS:-50000} CLIENTS=${CLIENTS:-16}
PEERS=${PEERS:-idb ${MONGOD:+mongod}}
R=$W/run/mongo OUT=${OUT:-$W/mongo.jsonl}
[ -n "${NOBUILD:-}" ] || "$P/build.sh" load idb

pids=()
stop() {
  for pid in "${pids[@]}"; do kill -INT "$pid" 2>/dev/null || true; done
  for pid in "${pids[@]}"; do wait "$pid" 2>/dev/null || true; done
  pids=()
  rm -rf "$R"
}
trap stop EXIT
launch() { # log command...
  local log=$1
  shift
  "$@" >"$R/$log.log" 2>&1 </dev/null &
  pids+=($!)
}
up() { # port: waits until the servers that this script has started answer there
  for _ in $(seq 300); do
    for pid in "${pids[@]}"; do kill -0 "$pid" 2>/dev/null || { cat "$R"/*.log >&2; exit 1; }; done
    (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null && return
    sleep 0.1
  done
  echo "mongo.sh: nobody answers at port $1" >&2
  exit 1
}
start() { # peer: sets MONGO, the address
  rm -rf "$R" && mkdir -p "$R"
  for port in 25500 25503 25520; do
    if (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then echo "mongo.sh: port $port is taken" >&2; exit 1; fi
  done
  case $1 in
    idb) launch idb "$W/bin/idb" dev --data "$R/data" --port 25500 && MONGO=127.0.0.1:25503 && up 25503 ;;
    mongod)
      mkdir "$R/data"
      launch mongod "$MONGOD" --dbpath "$R/data" --port 25520 --bind_ip 127.0.0.1 --replSet rs --wiredTigerCacheSizeGB 0.5
      MONGO=127.0.0.1:25520 && up 25520
      "$W/bin/load" -peer mongo -mode initiate -endpoints "$MONGO" -workload open ;;
    *) echo "mongo.sh: unknown peer $1 (idb, mongod)" >&2; exit 2 ;;
  esac
}
run() { # label peer endpoint workload [option...]
  "$W/bin/load" -label "$1" -peer "$2" -endpoints "$3" -workload "$4" -c "$CLIENTS" -n "$KEYS" -dur "$DUR" -warm "$WARM" -out "$OUT" "${@:5}"
}
all() { # label peer endpoint workload...
  for workload in "${@:4}"; do run "$1" "$2" "$3" "$workload"; done
}
rm -f "$OUT"
for round in $(seq "$ROUNDS"); do
  order=$PEERS
  [ $((round % 2)) = 0 ] && order=$(printf '%s\n' $PEERS | tac)
  for peer in $order; do
    start "$peer"
    all "$peer" mongo "$MONGO" preload index R W Qeq
    all "$peer, without driver" mongowire "$MONGO" R W Qeq
    if [ "$peer" = idb ]; then all "idb, own protocol" idb 127.0.0.1:25500 preload index R W Qeq; fi
    stop
  done
done

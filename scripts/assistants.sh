#!/usr/bin/env bash
# Tests the AI assistants against other people's programs, on a development cluster.
#
#   assistants.sh mcp   the Model Context Protocol's conformance suite (needs Node.js 22)
#   assistants.sh ask   idb ask with a llama.cpp server. LLAMA_SERVER is its program, by default installed with
#                       micromamba. MODEL is a GGUF file, by default converted from SmolLM2 (needs Python).
set -euo pipefail
cd "$(dirname "$0")/.."
idb=${IDB_TEST_BINARY:-$PWD/bin/idb} dir=$PWD/bin/assistants
mkdir -p "$dir"
servers=()
trap 'kill "${servers[@]}" 2>/dev/null; wait' EXIT

# serve NAME TEXT COMMAND… starts a server, and waits until its log has the text.
serve() {
    local log=$dir/$1.log text=$2
    shift 2
    : >"$log"
    "$@" >>"$log" 2>&1 &
    servers+=($!)
    for _ in $(seq 240); do
        grep -q "$text" "$log" && return
        kill -0 $! || break
        sleep 0.5
    done
    cat "$log" >&2
    return 1
}

cluster() {
    serve dev 'Ctrl-C ends it' "$idb" dev --port 0
    IDB_ADDR=$(sed -n 's/.*export IDB_ADDR=//p' "$dir/dev.log")
    export IDB_ADDR
}

# skip_reason prints why a scenario does not apply, or nothing.
skip_reason() {
    case $1 in
    tools-call-* | elicitation-* | json-schema-2020-12 | server-sse-polling) echo "needs a fixture tool" ;;
    resources-* | prompts-* | completion-*) echo "the server offers no resources, prompts or completions" ;;
    server-sse-multiple-streams) echo "needs sessions, and the server is stateless" ;;
    esac
}

mcp() {
    local suite=${CONFORMANCE:-$dir/node_modules/.bin/conformance} url scenarios scenario reason
    [ -n "${CONFORMANCE:-}" ] || npm install --prefix "$dir" --ignore-scripts --no-audit --no-fund @modelcontextprotocol/conformance@0.1.16
    cluster
    serve mcp 'serving MCP' "$idb" mcp --http --listen 127.0.0.1:0 --allow-writes
    url=$(grep -o 'http://.*' "$dir/mcp.log")
    scenarios=$("$suite" list --server | awk '$1 == "-" {print $2}')
    [ -n "$scenarios" ]
    for scenario in $scenarios; do
        reason=$(skip_reason "$scenario")
        if [ -n "$reason" ]; then
            echo "skipped $scenario: $reason"
        elif "$suite" server --url "$url" --scenario "$scenario" >"$dir/scenario.log" 2>&1; then
            echo "PASSED  $scenario: $(grep 'Passed:' "$dir/scenario.log")"
        else
            cat "$dir/scenario.log" >&2
            return 1
        fi
    done
}

install_model() {
    if [ -z "${LLAMA_SERVER:-}" ]; then
        LLAMA_SERVER=$dir/llama/bin/llama-server
        [ -x "$LLAMA_SERVER" ] || micromamba create -y -q -p "$dir/llama" -c conda-forge 'llama.cpp=9222=cpu*'
    fi
    MODEL=${MODEL:-$dir/SmolLM2-360M-Instruct.gguf}
    [ "$MODEL" = "$dir/SmolLM2-360M-Instruct.gguf" ] && [ ! -e "$MODEL" ] || return 0
    python3 -m venv "$dir/python"
    "$dir/python/bin/python" -m pip install --quiet --disable-pip-version-check gguf==0.19.0 huggingface_hub==2.8.0
    HF_HUB_DISABLE_TELEMETRY=1 "$dir/python/bin/python" scripts/ask/gguf_model.py HuggingFaceTB/SmolLM2-360M-Instruct "$MODEL.part"
    mv "$MODEL.part" "$MODEL"
}

# question TEXT PATTERN asks, and counts the answer as correct if its results, on one line, match the pattern.
# A wrong or unusable pipeline is the model's failure. Any other error fails the test.
question() {
    local results status=0
    echo "? $1"
    asked=$((asked + 1))
    results=$("$idb" ask "$1" --timeout 5m 2>"$dir/ask.log" | sed 's/{"$date":[^}]*}/0/g' | tr -d '\n') || status=$?
    cat "$dir/ask.log"
    if [ $status != 0 ]; then
        grep -q 'no usable pipeline' "$dir/ask.log"
        return
    fi
    ran=$((ran + 1))
    echo "$results"
    if [[ $results =~ $2 ]]; then correct=$((correct + 1)); fi
}

ask() {
    local asked=0 ran=0 correct=0 status=0 name country population
    install_model
    cluster
    while read -r name country population; do
        "$idb" put cities "$name" "{\"name\": \"$name\", \"country\": \"$country\", \"population\": $population}" >/dev/null
    done <<<$'Oslo NO 700000\nLyon FR 520000\nParis FR 2100000'
    od -An -N16 -tx1 /dev/urandom | tr -d ' ' >"$dir/key"
    serve llama 'server is listening' "$LLAMA_SERVER" --model "$MODEL" --host 127.0.0.1 --port "${PORT:-7489}" \
        --api-key-file "$dir/key" --threads 1 --parallel 1 --ctx-size 4096 --n-predict 120 --offline
    export IDB_ASK_URL=http://127.0.0.1:${PORT:-7489}/v1
    "$idb" ask "Without the key" || status=$?
    [ $status = 3 ]
    export IDB_ASK_KEY_FILE=$dir/key
    question "Which city has the largest population?" '^\{[^{]*Paris[^{]*\}$'
    question "How many cities does each country have?" '^(\{"_id":"FR","[a-z_]+":2\}|\{"_id":"NO","[a-z_]+":1\}){2}$'
    question "Which cities have a population below 600000?" '^\{[^{]*Lyon[^{]*\}$'
    echo "$asked questions: $ran pipelines ran, $correct had the expected results"
    [ $ran -gt 0 ] && [ "$("$idb" count cities)" = 3 ]
}

case ${1:-} in
mcp | ask) "$1" ;;
*) echo "usage: $0 mcp|ask" >&2 && exit 2 ;;
esac

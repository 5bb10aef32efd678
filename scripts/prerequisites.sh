# shellcheck shell=bash
# Functions that provide what a test or a measurement needs, or fail with a message. Source this file from the
# repository's root. Programs from conda-forge are installed in bin/conda.

if [[ $PWD == *[[:space:]]* ]]; then
    echo "the path of the repository must not contain spaces, except for make build, demo and test" >&2
    exit 2
fi

# need PROGRAM… fails unless the programs are installed.
need() {
    local program
    for program in "$@"; do
        command -v "$program" >/dev/null || {
            echo "$program is needed, and is not installed" >&2
            return 1
        }
    done
}

# need_var NAME DESCRIPTION fails unless the variable is set.
need_var() {
    [ -n "${!1:-}" ] || {
        echo "set $1 to $2" >&2
        return 1
    }
}

# conda_install NAME PACKAGE… installs packages once, and puts their programs first in PATH.
conda_install() {
    local prefix=$PWD/bin/conda/$1
    shift
    if [ ! -e "$prefix/installed" ]; then
        command -v micromamba >/dev/null || {
            echo "install $*, or micromamba, which fetches it from conda-forge" >&2
            return 1
        }
        rm -rf "$prefix"
        micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@" >&2
        touch "$prefix/installed"
    fi
    export PATH=$prefix/bin:$PATH
}

# need_package PROGRAM PACKAGE installs the package, unless the program is there.
need_package() {
    command -v "$1" >/dev/null || conda_install "$1" "$2"
}

# need_mongod sets MONGOD and IDB_TEST_MONGOD to MongoDB's server.
need_mongod() {
    if [ -z "${MONGOD:-}" ]; then
        # A subshell keeps the package's Python and tools out of PATH.
        MONGOD=$(need_package mongod 'mongodb=8.0' && command -v mongod)
    fi
    export MONGOD IDB_TEST_MONGOD=$MONGOD
}

# need_monitors provides mongostat, mongotop and Percona's exporter.
need_monitors() {
    need_package mongostat mongo-tools
    export PATH=$PATH:$PWD/bin/tools
    command -v mongodb_exporter >/dev/null ||
        GOBIN=$PWD/bin/tools "${GO:-go}" install github.com/percona/mongodb_exporter@v0.47.2
}

# need_node22 provides Node.js 22.22 or later.
need_node22() {
    local check='const [major, minor] = process.versions.node.split("."); process.exit(+(major * 100 + +minor < 2222))'
    node -e "$check" 2>/dev/null || conda_install node 'nodejs=22'
}

# need_wasm_target provides Rust with the target of plugins.
need_wasm_target() {
    local target=wasm32-unknown-unknown
    [ ! -d "$(rustc --print target-libdir --target $target)" ] || return 0
    rustup target add $target || conda_install rust rust rust-std-$target
}

# need_debian PROGRAM PACKAGE… installs Debian's packages, unless the program is there.
need_debian() {
    local sudo=()
    ! command -v "$1" >/dev/null || return 0
    command -v apt-get >/dev/null || need "$1" || return
    [ "$(id -u)" = 0 ] || sudo=(sudo -n)
    "${sudo[@]}" apt-get update -qq
    "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${@:2}"
}

# need_chromium installs Debian's Chromium, unless there is one or CHROMIUM names one.
need_chromium() {
    [ -n "${CHROMIUM:-}" ] || need_debian chromium chromium fonts-dejavu-core
}

# checkout NAME REPOSITORY REVISION checks a revision out once, and prints its directory.
checkout() {
    local dir=$PWD/bin/_checkouts/$1
    if [ ! -d "$dir" ]; then
        rm -rf "$dir.part"
        git clone --quiet --no-checkout "$2" "$dir.part" || return
        git -C "$dir.part" checkout --quiet --detach "$3" || return
        mv "$dir.part" "$dir"
    fi
    echo "$dir"
}

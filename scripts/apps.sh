#!/usr/bin/env bash
# Tests the MongoDB port with real applications.
#
#   apps.sh apps        installs the packages in scripts/apps and runs their checks (APPS=a,b selects)
#   apps.sh connectors  does the same for scripts/connectors
#   apps.sh suites      installs the packages in scripts/suites and runs their own tests (SUITES=a,b selects)
#
# APPS_DIR keeps the installed packages between runs. IDB_TEST_BINARY is a prebuilt idb.
# SERVERS selects among replica-set, mongos and mongodb, for the apps. MONGOD is MongoDB's server.
# INSTALL_ONLY=1 stops before the tests.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/prerequisites.sh
source scripts/prerequisites.sh
mode=${1:?usage: apps.sh apps|connectors|suites}
root=$PWD
mkdir -p "${APPS_DIR:=bin}/$mode"
dir=$(cd "$APPS_DIR/$mode" && pwd)
python=$PWD/bin/drivers/python/bin/python # shared with make drivers
[ -x "$python" ] || python3 -m venv bin/drivers/python
pip() { "$python" -m pip --quiet --disable-pip-version-check "$@"; }

# install NAME installs a package into a folder of its own, so that its pins conflict with no others.
install() (
    source=$PWD/scripts/$mode/$1
    [ -d "$source" ] || { echo "apps.sh: scripts/$mode has no $1" >&2; exit 2; }
    mkdir -p "$dir/$1"
    cp -rL "$source" "$dir" # two versions of a driver share their check
    cd "$dir/$1"
    pins=$(cat pom.xml src/main/java/check/* package.json requirements.txt conda.txt 2>/dev/null || true)
    [ ! -f requirements.txt ] || pins+=$'\n'$("$python" -V)
    [ "$pins" != "$(cat installed 2>/dev/null)" ] || exit 0
    echo "installing $1"
    rm -rf installed bin node_modules site target checkout mongodb.xml
    [ ! -f pom.xml ] || mvn --quiet --batch-mode compile dependency:copy-dependencies
    [ ! -f package.json ] || npm install --loglevel error --ignore-scripts --no-audit --no-fund --no-package-lock
    [ ! -f requirements.txt ] || pip install --no-compile --no-warn-conflicts --target site -r requirements.txt
    [ ! -f conda.txt ] || conda_install "$1" --file conda.txt
    fetch_unpackaged "$1"
    echo "$pins" >installed
)

# fetch_unpackaged NAME copies what a package lacks from its repository: a suite's tests, or dlt's MongoDB source.
# MONGOENGINE, BEANIE, MONGOOSE and DLT_SOURCES can name local clones instead.
fetch_unpackaged() {
    case $mode/$1 in
    suites/mongoengine) set -- "${MONGOENGINE:-https://github.com/MongoEngine/mongoengine}" v0.29.3 tests ;;
    suites/beanie) set -- "${BEANIE:-https://github.com/BeanieODM/beanie}" 2.1.0 tests ;;
    suites/mongoose) set -- "${MONGOOSE:-https://github.com/Automattic/mongoose}" 9.9.3 test ;;
    connectors/dlt)
        set -- "${DLT_SOURCES:-https://github.com/dlt-hub/verified-sources}" \
            3957506893a7da821dbcc6acd51c7ca4475d1f53 sources/mongodb
        ;;
    *) return ;;
    esac
    git init --quiet checkout
    git -C "$root" --git-dir "$PWD/checkout/.git" fetch --quiet --depth 1 "$1" "$2"
    git -C checkout archive FETCH_HEAD "$3" | tar -x -C checkout
    rm -rf checkout/.git
    # Mongoose's tests load the library from their parent folder.
    [ ! -d node_modules/mongoose ] || cp -r node_modules/mongoose/{index.js,lib,package.json} checkout
}

case $mode in
apps | connectors) names=${APPS:-} test=TestApps ;;
suites) names=${SUITES:-} test=TestSuites ;;
esac
names=${names:-$(cd "scripts/$mode" && printf '%s' */ | tr / ,)}
for name in ${names//,/ }; do install "$name"; done
find "scripts/$mode" -maxdepth 1 -type f -exec cp {} "$dir" \;
[ "$mode" != connectors ] || cp scripts/apps/steps.* "$dir"
[ -z "${INSTALL_ONLY:-}" ] || exit 0
IDB_TEST_PACKAGES=$dir IDB_TEST_NAMES=${names//,/ } IDB_TEST_PYTHON=$python IDB_TEST_SERVERS=${SERVERS:-} IDB_TEST_MONGOD=${MONGOD:-mongod} \
    "${GO:-go}" test -C scripts/drivers -count 1 -v -timeout 1h -run "^$test\$" .

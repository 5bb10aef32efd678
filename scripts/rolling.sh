#!/usr/bin/env bash
# Restarts the nodes of a cluster of the latest release (or of the commit BEFORE) one by one
# under load: with this build, with the older one, and with this build again.
set -euo pipefail
cd "$(dirname "$0")/.."

dir=$(bash scripts/released.sh "${BEFORE:-latest}")
go test -count=1 -timeout 10m ./cmd/internal/proof/chaos -run '^TestRollingUpgrade$' -v -before "$dir/idb" "$@"

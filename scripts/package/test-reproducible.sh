#!/usr/bin/env bash
# Builds the release again in a clone with another path, umask and time zone, and compares it with dist/. Both builds
# share Go's cache, unless GOCACHE names an empty directory.
set -euo pipefail
cd "$(dirname "$0")/../.."

clone=$(mktemp -d)
trap 'rm -rf "$clone"' EXIT
umask 077
git clone --quiet . "$clone"
git diff --binary HEAD | git -C "$clone" apply --index --allow-empty
TZ=Asia/Tokyo make -C "$clone" package
diff dist/SHA256SUMS "$clone/dist/SHA256SUMS"
echo "both builds have the same $(wc -l <dist/SHA256SUMS) files"

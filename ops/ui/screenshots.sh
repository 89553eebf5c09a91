#!/usr/bin/env bash
# Takes pictures of all pages in both themes at 360, 1280 and 1600 px: ops/ui/screenshots.sh [ADMIN [FOLDER]]
# ADMIN is a node of the sample `trouble`: run `cargo run --bin trouble`, and then the line that it prints.
# Needs Node.js with npm, and chromium. Fails if a page is wider than its window or its script throws.
# ABIDE_TOKEN signs in. ONLY is a regular expression that selects pictures by name, such as `now-light-1280`.
set -euo pipefail

folder=${2:-screenshots}
mkdir -p "$folder"
tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT
npm install --silent --no-save --prefix "$tools" playwright-core@1.64.1
cp "$(dirname "$0")/screenshots.mjs" "$tools"
node "$tools/screenshots.mjs" "${1:-http://127.0.0.1:9070}" "$folder" "$(command -v chromium)"

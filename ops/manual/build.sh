#!/usr/bin/env bash
# Builds the manual in target/manual/html, with llms.txt, and checks its links and anchors.
# Needs mdBook 0.5, lychee and Python 3.15; ops/ci/install.sh installs the first two.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PWD/target/tools/bin:$PATH
book=$PWD/target/manual

# mdBook reports a missing file or an unclosed tag only in its log, and still succeeds.
log=$(MDBOOK_LOG=warn mdbook build ops/manual 2>&1) || log=${log:-mdbook failed}
if [ -n "$log" ]; then
    echo "$log" >&2
    exit 1
fi
python3 ops/manual/llms.py ops/manual/src/SUMMARY.md ops/manual/src "$book/html"
lychee --offline --include-fragments --no-progress --root-dir "$book/html" "$book/html/**/*.html" "$book/html/llms.txt"
# These pages are not in the book, so their Markdown is checked.
lychee --offline --include-fragments --no-progress CONTRIBUTING.md "ops/develop/**/*.md"
echo "The manual is at $book/html/index.html"

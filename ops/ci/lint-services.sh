#!/usr/bin/env bash
# Lints the services in Go and Java, with the tools and libraries of `sdks.sh compiled`.
set -euo pipefail
cd "$(dirname "$0")/../.."

export CGO_ENABLED=0
for module in samples/services/go tests/e2e/services/go; do
    diff /dev/null <(gofmt -d "$module" 2>&1)
    go vet -C "$module" ./...
done
# The two excluded kinds of warning concern the SDK's annotation processor and its libraries.
rm -rf target/lint/classes
git ls-files -z 'samples/services/*.java' 'tests/e2e/services/*.java' |
    xargs -0 javac -proc:full --release 17 -Xlint:all,-processing,-classfile -Werror -d target/lint/classes \
        --class-path 'samples/services/java/target/dependency/*'

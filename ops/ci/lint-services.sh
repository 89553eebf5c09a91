#!/usr/bin/env bash
# Lints the services in Go and Java, with the tools and libraries of `sdks.sh compiled`.
set -euo pipefail
cd "$(dirname "$0")/../.."

export CGO_ENABLED=0
for module in samples/services/go tests/e2e/services/go; do
    diff /dev/null <(gofmt -d "$module" 2>&1)
    go vet -C "$module" ./...
done
# The SDK's annotation processor always warns about a release after Java 17, so this reuses the classes that it generated.
# The excluded kind of warning concerns the SDK's libraries.
rm -rf target/lint/classes
git ls-files -z 'samples/services/*.java' 'tests/e2e/services/*.java' |
    xargs -0 javac -proc:none --release 25 -Xlint:all,-classfile -Werror -d target/lint/classes \
        --class-path 'samples/services/java/target/classes:samples/services/java/target/dependency/*'

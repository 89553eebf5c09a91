#!/usr/bin/env bash
# Installs Restate's SDKs, and builds the services in `samples/services` and `tests/e2e/services`. Needs Python 3.15,
# Node.js 26, Go 1.27, Java 25 and Maven 3.10.
# The argument `scripts` selects Python and TypeScript. `compiled` then adds Go, Java, Rust and the emulators of Lambda and Azure.
set -euo pipefail
cd "$(dirname "$0")/../../samples/services"

install_scripts() {
    [ -x python/.venv/bin/hypercorn ] || python3 -m venv python/.venv
    python/.venv/bin/pip install --quiet --disable-pip-version-check -r python/requirements.txt 'restate-sdk[client]==1.5.5' \
        opentelemetry-proto==1.46.2 awslambdaric==4.2.3
    npm install --prefix typescript --silent --no-audit --no-fund --no-package-lock
    # The tests also use axe-core, the clients, the `restate` command and Restate's server. Their install scripts only report
    # telemetry, so scripts are off.
    SCARF_ANALYTICS=false npm install --prefix typescript --silent --no-audit --no-fund --no-package-lock --no-save --ignore-scripts \
        @restatedev/restate-sdk-clients@1.18.4 @restatedev/restate@1.7.12 axe-core@4.14.2 @durable-streams/client@0.2.7 \
        @restatedev/restate-server@1.8.1
    # Tests and benchmarks start Node.js through this link, because some of them clear `PATH`.
    ln --symbolic --force "$(node --print process.execPath)" typescript/node_modules/.bin/node
}

install_compiled() {
    # AWS ships its Lambda emulator inside the wheel of the SAM command, whose other files and dependencies are not needed.
    emulator=python/.venv/bin/aws-lambda-rie
    if [ ! -x "$emulator" ]; then
        wheels=$(mktemp -d)
        python/.venv/bin/pip download --quiet --disable-pip-version-check --no-deps --dest "$wheels" aws-sam-cli==1.170.0
        python3 -m zipfile --extract "$wheels"/*.whl "$wheels"
        install "$wheels/samcli/local/rapid/aws-lambda-rie-${HOSTTYPE/aarch64/arm64}" "$emulator"
        rm -r "$wheels"
    fi

    # Azure's emulator has 350 MB, so only the second tier installs it.
    npm install --prefix ../../target/azurite --silent --no-audit --no-fund --no-package-lock --save-exact --ignore-scripts azurite@3.38.0

    for package in rust ../../tests/e2e/services/rust; do
        CARGO_PROFILE_DEV_DEBUG=false cargo build --quiet --manifest-path "$package/Cargo.toml" --target-dir rust/target
    done

    # `lint-services.sh` uses the same setting, so it shares the build cache.
    export CGO_ENABLED=0
    for module in go ../../tests/e2e/services/go; do
        go build -C "$module" -o "$PWD/go/target/" ./...
    done

    # Maven keeps the libraries of earlier versions, which would shadow the current ones.
    rm -rf java/target
    mvn --batch-mode --quiet --strict-checksums --file java compile
    javac -proc:full --release 25 -Xlint:none --class-path 'java/target/dependency/*' -d java/target/classes \
        ../../tests/e2e/services/java/probe/*.java
}

case ${1:-} in
    scripts) install_scripts ;;
    compiled) install_compiled ;;
    '')
        install_scripts
        install_compiled
        ;;
    *) echo "usage: $0 [scripts | compiled]" >&2 && exit 2 ;;
esac

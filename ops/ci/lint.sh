#!/usr/bin/env bash
# Lints Python and JavaScript, and checks the types of all but the tests. Installs its tools in target/lint, and
# those of the TypeScript client in its folder. Also lints the shell scripts of CI.
set -euo pipefail
cd "$(dirname "$0")/../.."
tools=$PWD/target/lint

[ -x "$tools/bin/pip" ] || python3 -m venv "$tools"
"$tools/bin/pip" install --quiet --disable-pip-version-check ruff==0.17.9 mypy==2.5.0 wheel==0.48.0
npm install --prefix "$tools" --silent --no-audit --no-fund --no-package-lock \
    eslint@10.17.0 @eslint/js@10.0.1 globals@17.16.0 typescript@7.1.2 @types/node@26.6.13 playwright-core@1.66.1
export PATH=$tools/bin:$tools/node_modules/.bin:$PATH NODE_PATH=$tools/node_modules

# The excluded files predate these checks.
files() {
    git ls-files -z -- "$@" ':!ops/ui/src/live.js' ':!samples/services/python/service.py' \
        ':!samples/services/typescript/service.js' ':!tests/e2e/services/client.*' ':!tests/e2e/services/probe.*'
}
files '*.py' | xargs -0 ruff check --no-cache --target-version py315
files '*.py' ':!tests' | xargs -0 mypy --strict --cache-dir "$tools/mypy"
files '*.js' '*.mjs' '*.cjs' | xargs -0 eslint --config ops/ci/eslint.config.cjs --max-warnings 0
# Only a configuration file can map the client's name to its source. The desk's page needs the types of a running
# node, so an end-to-end test checks it.
files '*.js' '*.mjs' ':!tests' ':!sdk/typescript' ':!samples/src/desk' |
    jq --raw-input --slurp '{extends: "../../ops/ci/tsconfig.json", files: (split("\u0000")[:-1] | map("../../" + .))}' \
        >"$tools/tsconfig.json"
tsc --project "$tools"
npm install --prefix sdk/typescript --silent --no-audit --no-fund --no-package-lock --ignore-scripts
tsc --project sdk/typescript/test

shellcheck -x .ci/run ops/ci/*.sh ops/manual/build.sh

#!/usr/bin/env bash
# The npm package and the wheel describe their binary, are reproducible, and pass on arguments and exit codes.
# Small C programs stand in for abide, because each case needs another kind of binary.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"
isolate_installers
machine=$(uname -m)

cat >program.c <<'END'
#include <stdio.h>
#include <string.h>
int main(int count, char **arguments) {
    if (strcmp(arguments[1], "--version") == 0) return puts("abide 1.2.3 (" BUILD ")") < 0;
    puts(arguments[count - 1]);
    return 5;
}
END

# Packs the build named $1 into the folder `packages`. The other arguments go to the compiler.
pack() {
    cc program.c -o program "-DBUILD=\"$1\"" "${@:2}"
    "$repository/ops/package/build.sh" --binary program --out packages npm wheel >build.log
}

manifest() { tar --extract --to-stdout --file packages/*.tgz package/package.json | jq --compact-output "$1"; }
expect_platforms() { expect wheel "$(echo packages/*.whl)" "packages/abide_cli-1.2.3-py3-none-$1.whl"; }
by_npx() { npx --offline --yes --package ./packages/abide-cli-*.tgz abide "$@"; }
by_uvx() { uvx --offline --no-index --from ./packages/abide_cli-*.whl abide "$@"; }

pack static -static
expect_platforms "manylinux_2_17_$machine.musllinux_1_1_$machine"
expect "static manifest" "$(manifest '[.version, .license, .os, .cpu, .libc]')" \
    "[\"1.2.3\",\"MIT OR Apache-2.0\",[\"linux\"],[\"$(node --print process.arch)\"],null]"
for runner in by_npx by_uvx; do
    status=0
    "$runner" call "two 'words' \$HOME" >output 2>runner.log || status=$?
    expect "exit code $runner" "$status" 5
    expect "argument $runner" "$(<output)" "two 'words' \$HOME"
done

mv packages first
(umask 077 && TZ=Asia/Tokyo pack static -static)
diff --recursive first packages || fail "the packages are not reproducible"

# The linker takes the version of `gettid` from glibc 2.30, and that of the start code from 2.34 if it is that new.
echo 'int gettid(void); int thread(void) { return gettid(); }' >recent.c
pack dynamic recent.c
minor=$(getconf GNU_LIBC_VERSION | cut -d. -f2)
expect_platforms "manylinux_2_$((minor < 34 ? 30 : 34))_$machine"
expect "C library" "$(manifest .libc)" '["glibc"]'
# Builds between two releases share their version, so a runner's cache must not hide a new build.
for runner in by_npx by_uvx; do
    expect "version $runner" "$("$runner" --version 2>runner.log)" "abide 1.2.3 (dynamic)"
done

# The command and the TypeScript client install side by side.
mkdir client project
jq '{name, version, bin}' "$repository/sdk/typescript/package.json" >client/package.json
npm install --offline --silent --prefix project ./client ./packages/*.tgz
ls project/node_modules/@abide/{client/package.json,cli/LICENSE-{APACHE,MIT}} >/dev/null
expect "installed command" "$(project/node_modules/.bin/abide --version)" "abide 1.2.3 (dynamic)"
# Unpacking verifies the hashes.
wheel unpack packages/*.whl >wheel.log
ls abide_cli-1.2.3/*.dist-info/licenses/LICENSE-{APACHE,MIT} >/dev/null
for notices in project/node_modules/@abide/cli abide_cli-1.2.3/*.dist-info/licenses; do
    grep -q librdkafka "$notices/THIRD-PARTY-NOTICES"
done

cc -shared -fPIC recent.c -o libother.so
pack other -Wl,--no-as-needed,-rpath,"$work" -L. -lother
expect_platforms "linux_$machine"
echo "npm package and wheel: tags, licences and exit codes"

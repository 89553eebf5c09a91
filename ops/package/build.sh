#!/usr/bin/env bash
# Builds the static `abide` binary, the Debian package, the OCI image, the npm package and the wheel.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
repository=$(cd "$here/../.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")
# shellcheck source=ops/package/platform.sh
source "$here/platform.sh"
# A fixed date keeps the npm package and the wheel reproducible. Zip files have no dates before 1980.
archive_time=${SOURCE_DATE_EPOCH:-315532800}

usage() {
    echo "usage: $0 [--binary FILE] [--out DIR] [--fast] [binary] [deb] [image] [npm] [wheel]"
    echo "  --binary FILE  pack this build of abide instead of compiling one"
    echo "  --out DIR      default: target/packages"
    echo "  --fast         make a larger npm package and wheel in less time"
}

fail() {
    echo "error: $1" >&2
    exit 2
}

compile() {
    local host
    host=$(rustc --print host-tuple)
    # The packages contain the vendored OpenSSL, also if the caller's other builds use that of the system.
    unset OPENSSL_NO_VENDOR
    case $(getconf GNU_LIBC_VERSION 2>/dev/null) in
        'glibc 2.'[12]? | 'glibc 2.3'[0-3])
            echo "warning: this glibc is older than 2.34, so the binary resolves names only on hosts with the same one" >&2
            ;;
    esac
    # An explicit target keeps the flag away from procedural macros, which cannot be static.
    RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=+crt-static" cargo build --locked --profile dist --target "$host" \
        --manifest-path "$repository/Cargo.toml" --target-dir "$target" -p abide-cli
    binary=$target/$host/dist/abide
}

# Prints nothing for a static binary.
shared_libraries() {
    ldd "$out/abide" 2>/dev/null | grep -o '/[^ ]*' || true
}

# Copies the loader to its own path below $1, and the libraries beside libc. An image has no cache that names other folders.
install_libraries() {
    local library libc
    libc=$(shared_libraries | sed -n '/\/libc\.so/p')
    for library in $(shared_libraries); do
        case ${library##*/} in
            ld-*) install -D "$library" "$1$library" ;;
            *) install -D -t "$1${libc%/*}" "$library" ;;
        esac
    done
}

install_program() {
    install -D "$out/abide" "$1/usr/bin/abide"
    install -D -m 644 -t "$1/usr/share/doc/abide" "${licences[@]}"
}

build_deb() {
    local root=$stage/deb architecture
    architecture=$(dpkg --print-architecture)
    install_program "$root"
    install -D -m 644 -t "$root/lib/systemd/system" "$here/debian/abide.service"
    install -D -m 640 -t "$root/etc/abide" "$here/debian/abide.toml"
    install -D -m 644 -t "$root/usr/share/doc/abide" "$repository/ops/abide.toml"
    install -D -t "$root/DEBIAN" "$here"/debian/{postinst,prerm,postrm}
    "$out/abide" completions bash | install -D -m 644 /dev/stdin "$root/usr/share/bash-completion/completions/abide"
    echo /etc/abide/abide.toml >"$root/DEBIAN/conffiles"
    sed "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@SIZE@/$(du -sk "$root" | cut -f1)/" \
        "$here/debian/control" >"$root/DEBIAN/control"
    dpkg-deb --root-owner-group -Zgzip --build "$root" "$out/abide_${version}_$architecture.deb"
}

build_image() {
    local context=$stage/image
    install_program "$context/files"
    install -D -m 644 "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" "$context/files/etc/ssl/certs/ca-certificates.crt"
    install_libraries "$context/files"
    mkdir -p "$context"/writable/{data,tmp}
    local arguments=(--file "$here/Dockerfile" --build-arg "VERSION=$version" --tag "abide:$version" "$context")
    rm -f "$out/abide-image.tar"
    if command -v buildah >/dev/null; then
        local buildah=(buildah --storage-driver vfs --root "$stage/store" --runroot "$stage/run")
        "${buildah[@]}" build --quiet --isolation chroot "${arguments[@]}"
        # Docker, Podman and containerd all load this archive format.
        "${buildah[@]}" push --quiet "abide:$version" "docker-archive:$out/abide-image.tar:abide:$version"
        "${buildah[@]}" rmi --all >/dev/null
    else
        docker build "${arguments[@]}"
        docker save --output "$out/abide-image.tar" "abide:$version"
    fi
}

# `npm pack` always compresses at level 9, which takes a minute for a debug build, so tar writes the same layout.
build_npm() {
    local root=$stage/npm/package level=9 libc
    [ -z "$fast" ] || level=1
    libc=$(needed_libc "$out/abide")
    install -D "$out/abide" "$root/libexec/abide"
    install -D "$here/npm/launcher.sh" "$root/bin/abide"
    install -m 644 -t "$root" "${licences[@]}"
    install -m 644 "$here/description.md" "$root/README.md"
    # A static binary runs with any C library, so its package names none.
    sed "s/@VERSION@/$version/; s/@CPU@/$(npm_cpu)/; s/@LIBC@/$libc/; /\[\"\"\]/d" \
        "$here/npm/package.json.in" >"$root/package.json"
    (cd "$stage/npm" && find package -type f) | LC_ALL=C sort |
        tar --create --directory "$stage/npm" --files-from - --format ustar --mtime "@$archive_time" \
            --owner 0 --group 0 --numeric-owner |
        gzip --no-name "-$level" >"$out/abide-cli-$version-linux-$(npm_cpu).tgz"
}

has_wheel_tool() {
    python3 -c 'import wheel.wheelfile' 2>/dev/null
}

# Installers copy the binary to their folder of scripts, so no Python process stands between the caller and the node.
build_wheel() {
    # Python writes 1.0.0-rc.1 without the hyphen.
    local root=$stage/wheel release=${version/-/} platforms platform
    local name=abide_cli-$release
    local information=$root/$name.dist-info
    platforms=$(wheel_platforms "$out/abide")
    install -D "$out/abide" "$root/$name.data/scripts/abide"
    install -D -m 644 -t "$information/licenses" "${licences[@]}"
    sed "s/@VERSION@/$release/" "$here/wheel/METADATA.in" | cat - "$here/description.md" >"$information/METADATA"
    printf '%s\n' 'Wheel-Version: 1.0' 'Generator: abide' 'Root-Is-Purelib: false' >"$information/WHEEL"
    for platform in ${platforms//./ }; do
        echo "Tag: py3-none-$platform" >>"$information/WHEEL"
    done
    # An earlier wheel with other tags would still match the pattern in the manual's commands.
    rm -f "$out/$name"-*.whl
    SOURCE_DATE_EPOCH=$archive_time python3 "$here/wheel/pack.py" ${fast:+--fast} "$root" "$out/$name-py3-none-$platforms.whl"
}

# Prints the reason why this machine cannot build the format $1, or nothing.
obstacle() {
    case $1 in
        deb) command -v dpkg-deb >/dev/null || echo "the Debian package needs dpkg-deb" ;;
        image) command -v buildah >/dev/null || command -v docker >/dev/null || echo "the image needs buildah or docker" ;;
        npm | wheel)
            if [ "$(uname -s)" != Linux ] || [ -z "$(npm_cpu)" ]; then
                echo "the format $1 needs Linux on x86-64 or ARM64"
            elif [ "$1" = wheel ] && ! has_wheel_tool; then
                echo "the wheel needs python3 with the package 'wheel'"
            fi
            ;;
    esac
}

binary='' out=$target/packages fast='' formats=()
while [ $# -gt 0 ]; do
    case $1 in
        --binary) binary=${2:?--binary needs a file} && shift ;;
        --out) out=${2:?--out needs a folder} && shift ;;
        --fast) fast=yes ;;
        binary | deb | image | npm | wheel) formats+=("$1") ;;
        -h | --help) usage && exit ;;
        *) usage >&2 && fail "unknown argument $1" ;;
    esac
    shift
done
if [ ${#formats[@]} = 0 ]; then
    formats=(deb image)
    for format in npm wheel; do
        reason=$(obstacle "$format")
        if [ -z "$reason" ]; then formats+=("$format"); else echo "warning: skipped, because $reason" >&2; fi
    done
fi

# Report missing tools before the long build.
command -v jq >/dev/null || fail "the notices of libraries need jq"
for format in "${formats[@]}"; do
    reason=$(obstacle "$format")
    [ -z "$reason" ] || fail "$reason"
done

[ -n "$binary" ] || compile
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
strip -o "$stage/abide" "$binary"
install -D "$stage/abide" "$out/abide"
if [ ! "$out/THIRD-PARTY-NOTICES" -nt "$repository/Cargo.lock" ]; then
    bash "$here/notices.sh" >"$stage/notices"
    mv "$stage/notices" "$out/THIRD-PARTY-NOTICES"
fi
licences=("$repository"/LICENSE-* "$out/THIRD-PARTY-NOTICES")
version=$("$out/abide" --version | cut -d' ' -f2)
for format in "${formats[@]}"; do
    case $format in
        deb) build_deb ;;
        image) build_image ;;
        npm) build_npm ;;
        wheel) build_wheel ;;
    esac
done
ls -lh "$out"

#!/usr/bin/env bash
# Builds the static `abide` binary, the Debian package and the OCI image.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
repository=$(cd "$here/../.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}")

usage() {
    echo "usage: $0 [--binary FILE] [--out DIR] [binary] [deb] [image]"
    echo "  --binary FILE  pack this build of abide instead of compiling one"
    echo "  --out DIR      default: target/packages"
}

fail() {
    echo "error: $1" >&2
    exit 2
}

compile() {
    local host
    host=$(rustc --print host-tuple)
    # An explicit target keeps the flag away from procedural macros, which cannot be static.
    RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=+crt-static" cargo build --locked --profile dist --target "$host" \
        --manifest-path "$repository/Cargo.toml" --target-dir "$target" -p abide-cli
    binary=$target/$host/dist/abide
}

# Prints nothing for a static binary.
shared_libraries() {
    ldd "$out/abide" 2>/dev/null | grep -o '/[^ ]*' || true
}

install_program() {
    install -D "$out/abide" "$1/usr/bin/abide"
    install -D -m 644 -t "$1/usr/share/doc/abide" "$repository"/LICENSE-*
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
    shared_libraries | xargs -r cp --dereference --parents -t "$context/files"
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

binary='' out=$target/packages formats=()
while [ $# -gt 0 ]; do
    case $1 in
        --binary) binary=${2:?--binary needs a file} && shift ;;
        --out) out=${2:?--out needs a folder} && shift ;;
        binary | deb | image) formats+=("$1") ;;
        -h | --help) usage && exit ;;
        *) usage >&2 && fail "unknown argument $1" ;;
    esac
    shift
done
[ ${#formats[@]} -gt 0 ] || formats=(deb image)

# Report missing tools before the long build.
for format in "${formats[@]}"; do
    case $format in
        deb) command -v dpkg-deb >/dev/null || fail "the Debian package needs dpkg-deb" ;;
        image) command -v buildah >/dev/null || command -v docker >/dev/null || fail "the image needs buildah or docker" ;;
    esac
done

[ -n "$binary" ] || compile
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
strip -o "$stage/abide" "$binary"
install -D "$stage/abide" "$out/abide"
version=$("$out/abide" --version | cut -d' ' -f2)
for format in "${formats[@]}"; do
    case $format in
        deb) build_deb ;;
        image) build_image ;;
    esac
done
ls -lh "$out"

#!/usr/bin/env bash
# Installs the programs that the tests need beyond a Rust toolchain, on Debian or Ubuntu. Needs root or passwordless sudo,
# and micromamba unless Helm, Compose, mdBook, lychee and cargo-deny are installed.
set -euo pipefail

packages=(prometheus curl iproute2 iptables chromium chromium-driver buildah jq procps shellcheck systemd postgresql pgbouncer)
# A test sends a WebSocket through the manual's proxy.
packages+=(nginx-light)
# CI links librdkafka with the system's OpenSSL.
packages+=(libssl-dev pkg-config)
python3 -c 'import ensurepip, venv' 2>/dev/null || packages+=(python3-venv)

# Debian 12 packages none of Helm, Compose 2, mdBook, lychee and cargo-deny.
tools=$(cd "$(dirname "$0")/../.." && pwd)/target/tools
PATH=$tools/bin:$PATH
for program in helm docker-compose mdbook lychee cargo-deny; do
    if ! command -v "$program" >/dev/null; then
        # `create` replaces an environment that lacks one of the programs.
        micromamba create --quiet --yes --prefix "$tools" --channel conda-forge \
            kubernetes-helm docker-compose mdbook=0.5 lychee=0.23 cargo-deny=0.19
        break
    fi
done

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo --non-interactive "$@"; fi
}

# The tests of the packages build a wheel and start it with uvx.
install_python_tools() {
    local environment=${tools%/*}/python-tools
    [ -x "$environment/bin/pip" ] || python3 -m venv "$environment"
    "$environment/bin/pip" install --quiet --disable-pip-version-check uv==0.14.1 wheel==0.48.0
}

missing=()
for package in "${packages[@]}"; do
    if ! dpkg-query --show --showformat='${db:Status-Status}' "$package" 2>/dev/null | grep -qx installed; then
        missing+=("$package")
    fi
done
if [ "${#missing[@]}" -eq 0 ]; then
    echo "installed already: ${packages[*]}"
    install_python_tools
    exit 0
fi

# Some packages would start a server. A policy that forbids it, for the time of the installation only.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
    printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
    as_root chmod 755 "$policy"
    trap 'as_root rm -f "$policy"' EXIT
fi

as_root apt-get update
as_root env DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends "${missing[@]}"
# Nor at the next boot.
if command -v systemctl >/dev/null; then
    for package in "${missing[@]}"; do
        case $package in
            prometheus | postgresql | pgbouncer) as_root systemctl disable "$package" || true ;;
            nginx-light) as_root systemctl disable nginx || true ;;
        esac
    done
fi
install_python_tools

# shellcheck shell=bash
# Derives the platform tags of npm and Python from a binary for this machine.

# Prints npm's name of the processor, or nothing if the packages do not support it.
npm_cpu() {
    case $(uname -m) in
        x86_64) echo x64 ;;
        aarch64) echo arm64 ;;
    esac
}

needed_libraries() {
    LC_ALL=C readelf --dynamic --wide "$1" | sed -n 's/.*(NEEDED).*\[\(.*\)\]$/\1/p'
}

# Prints the C library that the binary $1 loads, or nothing for a static binary.
needed_libc() {
    case $(needed_libraries "$1") in
        '') ;;
        *libc.so.6*) echo glibc ;;
        *) echo musl ;;
    esac
}

# Prints the minor version of the oldest glibc that runs the binary $1. Rust itself needs 2.17.
needed_glibc_minor() {
    {
        echo 17
        # Packed relocations came with glibc 2.36.
        LC_ALL=C readelf --version-info --wide "$1" |
            sed -n 's/GLIBC_ABI_DT_RELR/GLIBC_2.36/; s/.*Name: GLIBC_2\.\([0-9]*\).*/\1/p'
    } | sort --numeric-sort | tail -n 1
}

# Prints the platform tags of a wheel with the binary $1, separated by dots.
wheel_platforms() {
    local machine libraries
    local manylinux_libraries='(libc|libm|libdl|librt|libutil|libpthread|libgcc_s|ld-linux[a-z0-9-]*)\.so\.[0-9]+'
    machine=$(uname -m)
    libraries=$(needed_libraries "$1")
    if [ -z "$libraries" ]; then
        echo "manylinux_2_17_$machine.musllinux_1_1_$machine"
    elif grep --quiet --invert-match --line-regexp --extended-regexp "$manylinux_libraries" <<<"$libraries"; then
        # A manylinux tag would promise that the binary needs no other library.
        echo "linux_$machine"
    else
        echo "manylinux_2_$(needed_glibc_minor "$1")_$machine"
    fi
}

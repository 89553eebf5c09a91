# shellcheck shell=bash
# Provides the tools of the long loads, and builds or installs each one that is not set:
#   GENERATOR  a release build of `bench-orders`
#   PYTHON     a Python with Matplotlib
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)

# Exports the variable $1. If it is not set, builds the program $2 for it.
provide() {
    if [ -z "${!1:-}" ]; then
        (cd "$repository" && cargo build --release -p benches --bin "$2" --target-dir target)
        printf -v "$1" '%q' "$repository/target/release/$2"
    fi
    export "${1?}"
}

provide GENERATOR bench-orders
if [ -z "${PYTHON:-}" ]; then
    PYTHON=$repository/target/plots/bin/python
    [ -x "$repository/target/plots/bin/pip" ] || python3 -m venv "$repository/target/plots"
    "$PYTHON" -m pip install --quiet --disable-pip-version-check matplotlib==3.11.2
fi
# The scripts import it only after their load, which may take hours.
"$PYTHON" -c "import matplotlib"

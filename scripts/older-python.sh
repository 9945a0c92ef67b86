#!/usr/bin/env bash
# Runs a Python that can run FlareDB's servers, with these arguments. The Makefile uses it if the machine has none.
# The first run lets uv find or download one. Everything that it fetches stays in .older-python, in the checkout.
set -eu -o pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
home=$root/.older-python
python=$home/found/bin/python

fail() {
    echo "$1. Install Python 3.14 in another way, and name it: make PYTHON=/path/to/python3.14" >&2
    exit 1
}

install_uv() {
    local own
    own=$(command -v python3 || command -v python3.15) &&
        "$own" -m venv --clear "$home/uv" &&
        "$home/uv/bin/python" -m pip install --quiet --disable-pip-version-check --require-hashes -r "$root/requirements/uv.txt"
}

if [ ! -x "$python" ]; then
    echo "FlareDB's servers need Python 3.14, and none was found: getting one into $home with uv ..." >&2
    if ! uv=$(command -v uv); then
        uv=$home/uv/bin/uv
        [ -x "$uv" ] || install_uv >&2 || fail "uv could not be installed"
    fi
    rm -rf "$home/found"
    UV_PYTHON_INSTALL_DIR=$home/downloads UV_CACHE_DIR=$home/cache \
        "$uv" venv --quiet --no-project --python cpython3.14 "$home/found" || fail "uv could not get a Python"
fi
exec "$python" "$@"

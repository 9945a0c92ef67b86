#!/usr/bin/env bash
# Runs other TiKV clients against a demo cluster, without and with TLS; see interop/README.md.
# usage: interop.sh [go] [python] [java] [rust] [juicefs]   default: all whose tools are installed; one that is named must run
set -eu
cd "$(dirname "$0")/.."
python=${VENV:-.venv}/bin/python
scratch=$(mktemp -d)
demo=
end_demo() {
    if [ -n "$demo" ]; then
        kill -TERM "$demo" 2>/dev/null && wait "$demo" || true
    fi
    demo=
}
finish() {
    end_demo
    rm -rf "$scratch"
}
trap finish EXIT

tools_of() {
    case $1 in
        go) echo go ;;
        python) echo "$python" ;;
        java) echo java mvn ;;
        rust) echo cargo ;;
        juicefs) echo juicefs ;;
    esac
}

build() {
    case $1 in
        go) (cd interop/go && go build -o "$scratch/go-client" .) ;;
        python) "$python" -m pip install --quiet --disable-pip-version-check --no-compile --no-deps \
            --target "$scratch/python" -r interop/python/requirements.txt ;;
        java) (cd interop/java && mvn -q -B dependency:copy-dependencies -DoutputDirectory="$scratch/jars") ;;
        rust) (cd interop/rust && cargo build --quiet --release --locked --target-dir "${CARGO_TARGET_DIR:-$scratch/rust}") ;;
    esac
}

call() {
    case $1 in
        go) "$scratch/go-client" "${@:2}" ;;
        python) PYTHONPATH=${PYTHONPATH:+$PYTHONPATH:}$scratch/python "$python" interop/python/main.py "${@:2}" ;;
        java) java -cp "$scratch/jars/*" interop/java/Interop.java "${@:2}" ;;
        rust) "${CARGO_TARGET_DIR:-$scratch/rust}/release/interop" "${@:2}" ;;
        juicefs) interop/juicefs.sh "${@:2}" ;;
    esac
}

languages=()
skipped=
for language in ${@:-go python java rust juicefs}; do
    tools=$(tools_of "$language")
    [ -n "$tools" ] || { echo "interop: unknown language $language; there are go, python, java, rust and juicefs" >&2; exit 2; }
    missing=
    for tool in $tools; do
        command -v "$tool" >/dev/null || missing+=" $tool"
    done
    if [ -z "$missing" ]; then languages+=("$language"); else skipped+=" $language (not installed:$missing)"; fi
done
[ $# -eq 0 ] || [ -z "$skipped" ] || { echo "interop: cannot run$skipped" >&2; exit 2; }
[ ${#languages[@]} -gt 0 ] || { echo "interop: nothing was run; skipped:$skipped" >&2; exit 2; }
for language in "${languages[@]}"; do build "$language"; done

# PD's address, and with TLS the files of the certificates.
addresses='import json, sys
ready = json.load(open(sys.argv[1]))
print(ready["pd"], *ready.get("tls", {}).values())'

for tls in "" --tls; do
    "$python" -m flaredb demo $tls --ready-file "$scratch/ready.json" >"$scratch/demo.log" 2>&1 &
    demo=$!
    for _ in $(seq 600); do
        [ -e "$scratch/ready.json" ] && break
        kill -0 "$demo" 2>/dev/null || { cat "$scratch/demo.log" >&2; exit 1; }
        sleep 0.1
    done
    read -ra where <<<"$("$python" -c "$addresses" "$scratch/ready.json")"
    for language in "${languages[@]}"; do
        echo "== $language${tls:+ with TLS}"
        call "$language" "${where[@]}"
    done
    if [ -n "$tls" ] && [[ " ${languages[*]} " == *" juicefs "* ]]; then
        echo "== juicefs, confined to its prefixes"
        certs=$(dirname "${where[1]}")
        rights() { "$python" -m flaredb ctl rights "$@" --pd "${where[0]}" --cacert "${where[1]}" --cert "${where[2]}" --key "${where[3]}"; }
        "$python" -m flaredb cert create-client files --certs-dir "$certs"
        rights grant files --write --prefix "b'Files-confined\xfd'" --prefix "b'loaded-confined\xfd'"
        rights enable
        SUFFIX=-confined call juicefs "${where[@]:0:2}" "$certs/client.files.crt" "$certs/client.files.key"
    fi
    end_demo
done
echo "interop: passed without and with TLS: ${languages[*]}${skipped:+; skipped:$skipped}"

#!/usr/bin/env bash
# Runs the tests that specs/004-multi-raft/tasks.md names, story by story, and then Porcupine if Go is installed.
# Creates the virtual environment if there is none; VENV and PYTHON choose it, as for make.
# Prints one line per part; exits with 1 if any part failed, or skipped a test. Logs of failed parts are shown and kept.
set -u -o pipefail
cd "$(dirname "$0")/.."
unset PYTHONDONTWRITEBYTECODE # otherwise each server compiles all modules again

venv=${VENV:-$(make --silent --no-print-directory venv-name)}
logs=$(mktemp -d "${TMPDIR:-/tmp}/verify-multiraft.XXXXXX")
failures=0
trap 'exit 130' INT # pytest handles Ctrl-C, so the next part would begin

report() { printf '%-22s %-7s %4d s   %s\n' "$@"; }

part() { # part NAME COMMAND...: one line, and the end of the log if the command failed
    local name=$1 log="$logs/${1// /-}.log" begun=$SECONDS result=ok counts
    shift
    "$@" >"$log" 2>&1 || result=FAILED
    counts=$(summary "$log")
    [[ $counts != *skipped* ]] || result=FAILED
    report "$name" "$result" "$((SECONDS - begun))" "$counts"
    if [ "$result" = FAILED ]; then
        failures=$((failures + 1))
        tail -n 40 "$log" | sed 's/^/    /'
    fi
}

summary() { # pytest's counts, and the length of the history that Porcupine has checked
    local counts history
    counts=$(tail -n 1 "$1" | sed -nE 's/, [0-9]+ deselected//; s/ in [0-9.]+s.*//p')
    history=$(grep -aoE 'Porcupine accepts [0-9,]+ calls' "$1")
    echo "$counts${history:+; $history}"
}

run_tests() { "$venv/bin/python" -m pytest -q --tb=short -rfEs "$@"; }

story() {
    local tests
    tests=$("$venv/bin/python" -m tests.tidy.tasks "$1") && run_tests $tests
}

# The stamp file is what make holds to be the installation.
part "environment" make "VENV=$venv" "$venv/.installed-dev"
if [ "$failures" -eq 0 ]; then
    part "US1 start" story start
    part "US2 split" story split
    part "US3 move" story move
    part "merges" story merge
    part "documents and lint" story all
    if command -v go >/dev/null; then
        part "outside checker" run_tests tests/chaos/test_porcupine.py
    else
        report "outside checker" skipped 0 "Porcupine needs Go"
    fi
fi

if [ "$failures" -gt 0 ]; then
    echo "$failures of the parts failed; logs are in $logs"
    exit 1
fi
rm -rf "$logs"
echo "all parts that ran have passed"

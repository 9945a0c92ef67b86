#!/bin/sh
# sh install.sh ADDRESS: installs or updates FlareDB on this machine, which others reach at ADDRESS, and restarts it.
#   The first machines of a cluster, which pd.toml names, run stores and a member of PD. Later ones run only stores.
# sh install.sh ADDRESS OTHER: the same, for the cluster of the machine OTHER. If its PD lacks a member, this one joins.
# Before sh, you can set:
#   PD=yes        this machine becomes a member of PD in any case
#   PROCESSES=N   the number of its stores, or auto, which a new installation has
#   ZONE=NAME     its label zone
# Beside this file are the package (flaredb-*.whl) and the machine's certificates. Settings that exist are kept.
set -eu
cd "$(dirname "$0")"

fail() {
    echo "install.sh: $*" >&2
    exit 1
}
ctl() {
    /opt/flaredb/bin/flaredb ctl "$@" --ca /etc/flaredb/ca.crt --cert /etc/flaredb/node.crt --key /etc/flaredb/node.key
}
# Whether a file of certificates here replaces the installed one. The authority of the machine's certificate comes first,
# then the date of issue. A copy has a new time of its own, so that is only the last resort.
is_newer() {
    case $(/opt/flaredb/bin/python -c 'import sys; from cryptography.x509 import load_pem_x509_certificates as load
node, *files = (load(open(path, "rb").read()) for path in sys.argv[1:])
issuer = node[-1].issuer if sys.argv[2] == "ca.crt" else None
new, old = ((any(each.subject == issuer for each in file), max(each.not_valid_before_utc for each in file)) for file in files)
print("" if new == old else new > old)' /etc/flaredb/node.crt "$1" "/etc/flaredb/$1" 2>/dev/null) in
    True) true ;;
    False) false ;;
    *) test "$1" -nt "/etc/flaredb/$1" ;;
    esac
}
# Installs a certificate and the files that belong to it, unless it was renewed in place.
install_certificate() {
    if [ ! -e "/etc/flaredb/$1" ] || cmp -s "$1" "/etc/flaredb/$1" || is_newer "$1"; then
        install -o flaredb -m 0400 "$@" /etc/flaredb
    else
        echo "/etc/flaredb/$1 is kept, because there is no newer one in $PWD"
    fi
}
# Fails if a service, or one of its stores, has ended since the restart.
check_services() {
    for service in $services; do
        run=$(systemctl show --value --property InvocationID "$service")
        if ! systemctl is-active --quiet "$service" ||
            systemctl show --value --property NRestarts "$service" | grep -q '^[1-9]' ||
            { [ -n "$run" ] && journalctl "_SYSTEMD_INVOCATION_ID=$run" | grep -qw exit_status; }; then
            journalctl --unit "$service" --lines 15 --output cat --no-pager >&2
            fail "$service has failed"
        fi
    done
}

address=${1:?give the address of this machine} other=${2-}
case ${PD-} in '' | yes) ;; *) fail "PD must be yes, or not be set" ;; esac
case ${PROCESSES-} in
'') processes= ;;
auto) processes='"auto"' ;;
[1-9] | [1-9][0-9] | 1[01][0-9] | 12[0-8])
    processes=$PROCESSES
    for store in /var/lib/flaredb/store/store-*[0-9]/CURRENT; do
        store=${store%/*}
        test ! -e "$store" || test "${store##*-}" -le "$processes" ||
            fail "PROCESSES=$processes leaves out $store: remove that store from the cluster, and delete its directory"
    done
    ;;
*) fail "PROCESSES must be auto, or a number from 1 to 128" ;;
esac

id flaredb >/dev/null 2>&1 || useradd --system --home-dir /var/lib/flaredb --shell /usr/sbin/nologin flaredb
test -x /opt/flaredb/bin/pip || python3 -m venv /opt/flaredb
pip="/opt/flaredb/bin/pip --quiet --disable-pip-version-check"
package=$(ls -t flaredb-*.whl | head -n 1) # an earlier version may be there, too
$pip install --force-reinstall --no-deps "./$package"
$pip install "./${package}[s3]" # what it needs, also for backups to a bucket
/opt/flaredb/bin/python -c 'import rocksdict' ||
    fail "servers need Python 3.11 to 3.14: run python3.14 -m venv --clear /opt/flaredb, and then this script again"

install -d /etc/flaredb
install_certificate node.crt node.key
install_certificate ca.crt

# A machine runs a member of PD if it has /etc/flaredb/pd.toml. A PD that responds knows better than pd.toml here.
endpoints=${other:+$other:2379,}$(tr -d ' \n"' <store.toml | sed -E 's/.*endpoints=\[([^]]*)\].*/\1/; s/,$//')
founders=$(grep '^initial-cluster' pd.toml | grep -o '//[^,"]*' || true)
member= must_serve= join=${other:+https://$other:2379} replaced='initial-cluster|join'
if [ ! -e /etc/flaredb/pd.toml ] && { [ ! -e /etc/flaredb/store.toml ] || [ -n "$other${PD-}" ]; }; then
    if ! answer=$(ctl member --output json --pd "$endpoints" 2>&1); then
        test -z "$founders" || echo "$founders" | grep -qF "//$address:" ||
            fail "$address is not in initial-cluster of pd.toml, and no cluster responds: $answer"
        member=yes
    else
        members=$(echo "$answer" | tr -d ' \n' | grep -o '"peer_urls":[^]]*' | sort -u)
        count=$(echo "$members" | wc -l)
        absent=$(($(echo "$founders" | wc -l) - count))
        test $absent -gt 1 || must_serve=yes
        if echo "$members" | grep -qF "//$address:"; then
            member=yes
        elif [ -z "$other" ] && [ $absent -gt 0 ] && echo "$founders" | grep -qF "//$address:"; then
            # PD lists one of its first members only once that has started. With both settings, it joins if it is none.
            member=yes join=${PD:+$endpoints} replaced=join
        elif [ -n "${PD-}" ] || { [ -n "$other" ] && [ $((count < 3 || count % 2 == 0)) = 1 ]; }; then
            member=yes join=${join:-$endpoints}
        fi
    fi
fi
test -z "$member" || sed "s/MACHINE/$address/g" pd.toml >/etc/flaredb/pd.toml
if [ ! -e /etc/flaredb/store.toml ]; then
    sed "s/MACHINE/$address/g" store.toml >/etc/flaredb/store.toml
    test -z "$other" || grep -qF "\"$other:" store.toml || sed -i "s/^endpoints = \[/&\"$other:2379\", /" /etc/flaredb/store.toml
fi
files=/etc/flaredb/store.toml services=flaredb-store
if [ -e /etc/flaredb/pd.toml ]; then
    files="/etc/flaredb/pd.toml $files" services="flaredb-pd $services"
    test -z "$join" || sed -i -E "/^($replaced) = /d; /^name = /a join = \"$join\"" /etc/flaredb/pd.toml
    test -z "${ZONE-}" || grep -q '^labels = ' /etc/flaredb/pd.toml ||
        sed -i "1i labels = { host = \"$address\" }" /etc/flaredb/pd.toml
fi
test -z "${ZONE-}" || sed -i -E "/^labels = /{s/zone = \"[^\"]*\", //;s/\{ /{ zone = \"$ZONE\", /}" $files
test -z "$processes" || sed -i -e "1i processes = $processes" -e '/^processes *=/d' /etc/flaredb/store.toml

install -m 0644 flaredb-*.service /etc/systemd/system
systemctl daemon-reload
systemctl enable --quiet $services
systemctl reset-failed $services 2>/dev/null || true # counts restarts from 0
systemctl restart $services

# The first machines cannot serve before the others are installed. One that enters a running cluster must.
tries=30 end=echo
test -z "$member" || tries=8
if [ -n "$join$must_serve" ] || [ ! -e /etc/flaredb/pd.toml ]; then tries=120 end=fail; fi
port=$(sed -n -E 's/^status-addr *=.*:([0-9]+)".*/\1/p' /etc/flaredb/store.toml)
for _ in $(seq $tries); do
    sleep 1
    check_services
    if why=$(ctl ready --all "$address:${port:-20180}" 2>&1) &&
        { [ ! -e /etc/flaredb/pd.toml ] || why=$(ctl ready "$address:2379" 2>&1); }; then
        echo "$address serves: $services"
        exit
    fi
done
check_services
$end "$address has started, and still waits for other machines ($why)"

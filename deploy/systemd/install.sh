#!/bin/sh
# sh install.sh ADDRESS: installs or updates FlareDB on this machine, which others reach at ADDRESS, and restarts it.
# sh install.sh ADDRESS OTHER: the same, but its PD joins that of the machine OTHER, in place of a member that was lost.
# With ZONE=NAME before sh, its PD and its store get the label zone.
# Beside this file are the package (flaredb-*.whl) and the machine's certificates. Settings that exist are kept.
set -eu
cd "$(dirname "$0")"

id flaredb >/dev/null 2>&1 || useradd --system --home-dir /var/lib/flaredb --shell /usr/sbin/nologin flaredb
test -x /opt/flaredb/bin/pip || python3 -m venv /opt/flaredb
pip="/opt/flaredb/bin/pip --quiet --disable-pip-version-check"
package=$(ls -t flaredb-*.whl | head -n 1) # an earlier version may be there, too
$pip install --force-reinstall --no-deps "./$package"
$pip install "./${package}[s3]" # what it needs, also for backups to a bucket

install -d /etc/flaredb
install -o flaredb -m 0400 ca.crt node.crt node.key /etc/flaredb
for file in pd.toml store.toml; do
    test -e /etc/flaredb/$file || sed "s/MACHINE/$1/g" $file >/etc/flaredb/$file
done
if [ -n "${ZONE-}" ]; then
    grep -q '^labels = ' /etc/flaredb/pd.toml || sed -i "1i labels = { host = \"$1\" }" /etc/flaredb/pd.toml
    sed -i -E "/^labels = /{s/zone = \"[^\"]*\", //;s/\{ /{ zone = \"$ZONE\", /}" /etc/flaredb/pd.toml /etc/flaredb/store.toml
fi
test -z "${2-}" || sed -i "s|^initial-cluster = .*|join = \"https://$2:2379\"|" /etc/flaredb/pd.toml

install -m 0644 flaredb-*.service /etc/systemd/system
systemctl daemon-reload
systemctl enable --quiet flaredb-pd flaredb-store
systemctl restart flaredb-pd flaredb-store

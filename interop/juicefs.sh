#!/usr/bin/env bash
# JuiceFS with its metadata in FlareDB. Needs no FUSE.
# usage: juicefs.sh PD_ADDRESS [CA CERT KEY]   SUFFIX in the environment is added to the volumes' prefixes
set -eu
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tls=${2:+?ca=$2&cert=$3&key=$4}
# `juicefs sync` finds the volume jfs://NAME in the variable NAME. The two lie on both sides of the demo's split at L.
export first="tikv://$1/Files${SUFFIX:-}$tls" second="tikv://$1/loaded${SUFFIX:-}$tls"

mkdir "$work/in" "$work/out"
for number in $(seq 100); do seq "$number" >"$work/in/$number"; done
juicefs format --storage file --bucket "$work/objects/" "$first" interop
juicefs sync "$work/in/" jfs://first/files/
juicefs fsck "$first"
juicefs gc "$first"
juicefs dump "$first" "$work/dump.json"
juicefs load "$second" "$work/dump.json"
juicefs sync jfs://second/files/ "$work/out/"
diff -r "$work/in" "$work/out"

#!/bin/sh
# sh rollout.sh [SET...]: replaces the pods that are older than the applied kubernetes.yaml, one at a time.
#   The sets are replaced in the given order: "pd store" by default, and "store pd" to go back to an earlier release.
#   It stops a ready pod only while all others are ready and `flaredb status` succeeds, and waits for that without limit.
#   You can interrupt it, and run it again. Set NAMESPACE if yours is not flaredb.
set -eu
namespace=${NAMESPACE:-flaredb} sets=${*:-pd store} said=

fail() {
    echo "rollout.sh: $*" >&2
    exit 1
}
kube() {
    kubectl --namespace "$namespace" "$@"
}
wait_for() {
    test "$1" = "$said" || echo "waiting for $1"
    said=$1
    sleep 2
}
# A line for each pod that a set should have, the highest number first: NAME current|outdated ready|unready|absent UID.
# One that is being deleted is absent. So are all while the controller has not seen the newest manifest.
pods_of() {
    wanted=$(kube get statefulset "$1" --output \
        'jsonpath={.spec.replicas} {.metadata.generation} {.status.observedGeneration} {.status.updateRevision}') || return
    found=$(kube get pods --selector "app=$1" --no-headers --output 'custom-columns=NAME:.metadata.name,UID:.metadata.uid,'\
'REVISION:.metadata.labels.controller-revision-hash,READY:.status.conditions[?(@.type=="Ready")].status,DELETED:.metadata.deletionTimestamp') || return
    printf '%s\n' "$wanted" "$found" | awk -v set="$1" '
        NR == 1 { replicas = $1; revision = $2 == $3 ? $4 : "" }
        NR > 1 && revision && $5 == "<none>" {
            state[$1] = ($3 == revision ? "current" : "outdated") " " ($4 == "True" ? "ready" : "unready") " " $2
        }
        END { while (replicas--) { pod = set "-" replicas; print pod, (pod in state ? state[pod] : "current absent") } }'
}
# first STATE: the line of the first pod of $sets in this state.
first() {
    for set in $sets; do echo "$pods" | grep "^$set-[0-9]* $1 " || true; done | head -n 1
}
# Unlike a deletion, an eviction obeys the disruption budget, which also covers a node that is being drained meanwhile.
evict() {
    eviction='{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}, "deleteOptions": {"preconditions": {"uid": "%s"}}}'
    if answer=$(printf "$eviction" "$1" "$4" | kube create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" --filename - 2>&1); then
        echo "replacing $1"
        said=
    else
        case $answer in *Forbidden*) fail "$answer" ;; esac
        wait_for "the eviction of $1: $answer"
    fi
}

for set in $sets; do
    case $set in pd | store) ;; *) fail "the sets are pd and store, not $set" ;; esac
done
while :; do
    pods=$(pods_of pd && pods_of store) || fail "the pods cannot be listed"
    unready=$(echo "$pods" | awk '$3 != "ready" { printf " %s", $1 }')
    sick=$(first 'outdated unready') next=$(first 'outdated ready')
    if [ -n "$sick" ]; then
        evict $sick # the change may be its cure
    elif [ -n "$unready" ]; then
        wait_for "pods that are not ready:$unready"
    elif ! verdict=$(kube exec store-0 -- flaredb --pd "pd-0.pd.$namespace.svc:2379" status 2>&1); then
        wait_for "a healthy cluster: $(echo "$verdict" | head -n 1)"
    elif [ -z "$next" ]; then
        echo "all pods of $sets are up to date"
        exit
    elif [ "$pods" = "$(pods_of pd && pods_of store)" ]; then # the verdict takes seconds
        evict $next
    fi
done

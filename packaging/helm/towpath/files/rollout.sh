#!/usr/bin/env bash
# Replaces outdated brokers one at a time. Each zone is a StatefulSet, and Kubernetes would update all zones at once.
#
#   rollout.sh LABEL-SELECTOR
set -uo pipefail
trap 'exit 0' TERM
account=/var/run/secrets/kubernetes.io/serviceaccount
namespace=$(<"$account/namespace")

# api GROUP RESOURCE [OPTION OF CURL]...: the token is read for each request, because the kubelet renews it.
api() {
    curl --silent --show-error --fail-with-body --max-time 20 --cacert "$account/ca.crt" --header @- \
        "https://kubernetes.default.svc/$1/namespaces/$namespace/$2" "${@:3}" <<<"Authorization: Bearer $(<"$account/token")"
}

# Reads the StatefulSets and the pods, and prints the state and the next eviction, if any.
# shellcheck disable=SC2016
decide='
def ready: any(.status.conditions[]?; .type == "Ready" and .status == "True") and .metadata.deletionTimestamp == null;
def unscheduled: .spec.nodeName == null;
def long_unready: any(.status.conditions[]?; .type == "Ready" and (.lastTransitionTime // "" | try fromdate catch now) < now - 120);
def evict: .metadata | {
    state: "replacing \(.name)",
    eviction: { apiVersion: "policy/v1", kind: "Eviction", metadata: { name }, deleteOptions: { preconditions: { uid } } }
};
.[0].items as $sets | .[1].items as $pods
| [$pods[] | select(.metadata.deletionTimestamp == null)
    | select(.metadata.labels["controller-revision-hash"] | IN($sets[].status.updateRevision) | not)] as $outdated
| [$pods[] | select(.metadata.labels["controller-revision-hash"] | IN($sets[].status.updateRevision))] as $updated
| [$outdated[] | select(ready | not)] as $broken
| if any($sets[]; .status.observedGeneration != .metadata.generation) then { state: "waiting for the StatefulSets" }
  # A pod of a failed upgrade never becomes ready, and must not block the rollback. But while no updated pod works, an old
  # pod that has missed a few probes is better than its replacement.
  elif $broken != [] and ($updated == [] or any($updated[]; ready)) then $broken[0] | evict
  # A pod in a failed zone has no node, and says nothing about the update, which may be the fix for the other brokers.
  elif any($broken[]; long_unready) and all($updated[]; unscheduled) then first($broken[] | select(long_unready)) | evict
  elif any($pods[]; ready | not) then { state: "waiting for \([$pods[] | select(ready | not).metadata.name] | join(", "))" }
  elif ($pods | length) != ([$sets[].spec.replicas] | add) or any($sets[]; .status.availableReplicas != .spec.replicas)
    then { state: "waiting until all brokers are available" }
  # The lowest ID comes last, because that broker is the controller.
  elif $outdated != [] then $outdated | max_by(.metadata.labels["apps.kubernetes.io/pod-index"] | tonumber) | evict
  else { state: "all brokers are up to date" } end
| .state, .eviction.metadata.name // "", .eviction'

step() {
    local sets pods decision state pod eviction response
    sets=$(api apis/apps/v1 "statefulsets?labelSelector=$1") && pods=$(api api/v1 "pods?labelSelector=$1") &&
        decision=$(jq --slurp --raw-output --compact-output "$decide" <<<"$sets$pods") || return
    { read -r state && read -r pod && read -r eviction; } <<<"$decision"
    [ "$state" = "${logged:-}" ] || echo "$state"
    logged=$state
    # Unlike a deletion, an eviction respects the disruption budget, which a node drain may be using at the same time.
    [ -z "$pod" ] || response=$(api api/v1 "pods/$pod/eviction" --json "$eviction") || echo "$response"
}

while true; do
    step "$1"
    sleep 3
done

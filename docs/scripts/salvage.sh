#!/bin/sh
# Salvages a damaged volume of a hibernated Standby cluster, by running `standby-node repair` on it in a pod.
# See "The only copy is damaged" in docs/troubleshooting.md.
#
# The script creates and deletes the pod NODE-salvage, and changes no other object. The salvage keeps every file that it
# replaces. After an interruption, run the same command again.
set -eu

# What the operator gives to a node without spec.resources, unless its chart says otherwise.
DEFAULT_RESOURCES='{requests: {cpu: 100m, memory: 128Mi}}'

usage() {
  cat <<END
Usage: sh salvage.sh NODE [FLAGS]

NODE is the name of the node's pod and PVC, such as db-1. Hibernate its cluster first.
The pod gets the security context and the resources that the cluster's spec gives to the node.

  -n, --namespace NAME  Default: the namespace of the current context.
  --context NAME        The kubeconfig context. Default: the current one.
  --accept-data-loss    Continue although acknowledged writes may be lost.
  --accept-auth-off     With --accept-data-loss: continue although etcd's authentication will be off.
  --image IMAGE         The node image. Default: the cluster's last healthy image.
  --timeout SECONDS     The limit of each wait. Default: 300 for a pod to stop or start, 3600 for the salvage.
  --dry-run             Print the pod's manifest, and change nothing.

The exit code is 0 on success, 1 if the salvage was refused or did not finish, and 2 for invalid arguments.
END
}

say() { printf '%s\n' "$*" >&2; }
fail() { say "error: $*"; exit 1; }
fail_usage() { say "error: $* (see --help)"; exit 2; }

parse_arguments() {
  node='' namespace='' context='' image='' timeout='' accept_data_loss='' accept_auth_off='' dry_run=''
  while [ $# -gt 0 ]; do
    case $1 in
      -h | --help) usage; exit ;;
      --accept-data-loss) accept_data_loss=yes ;;
      --accept-auth-off) accept_auth_off=yes ;;
      --dry-run) dry_run=yes ;;
      --namespace=* | --context=* | --image=* | --timeout=*) set_option "${1%%=*}" "${1#*=}" ;;
      -n | --namespace | --context | --image | --timeout) set_option "$1" "${2-}"; shift ;;
      -*) fail_usage "unknown flag $1" ;;
      *) [ -z "$node" ] || fail_usage "expected one node, but got $node and $1"; node=$1 ;;
    esac
    shift
  done
  case $node in '' | *[!a-z0-9-]*) fail_usage "expected the name of a node, such as db-1" ;; esac
  case $timeout in 0* | *[!0-9]*) fail_usage "--timeout takes a positive number of seconds" ;; esac
  [ -z "$accept_auth_off" ] || [ -n "$accept_data_loss" ] || fail_usage "--accept-auth-off needs --accept-data-loss"
}

set_option() {
  case $2 in '' | -*) fail_usage "$1 needs a value" ;; esac
  case $1 in
    -n | --namespace) namespace=$2 ;;
    --context) context=$2 ;;
    --image) image=$2 ;;
    --timeout) timeout=$2 ;;
  esac
}

kube() {
  kubectl --request-timeout=60s ${context:+"--context=$context"} ${namespace:+"--namespace=$namespace"} "$@"
}

# Prints the JSONPath $2 of the object $1, or nothing if that object does not exist.
field() {
  kube get "$1" --ignore-not-found -o "jsonpath=$2" || fail "cannot read $1; run this command again once that works"
}

# Only a pod keeps the volume of a deleted PVC, so no pod may be removed then.
check_pvc_is_kept() {
  deleted_at=$(field "pvc/$node" '{.metadata.deletionTimestamp}')
  [ -z "$deleted_at" ] ||
    fail "the PVC $node is being deleted, so delete no pod." \
      "See \"A deleted PVC is still needed\" in docs/troubleshooting.md"
}

read_cluster() {
  cluster=$(field "pvc/$node" '{.metadata.labels.standby\.dev/cluster}')
  [ -n "$cluster" ] || fail "there is no PVC $node of a Standby cluster in this namespace"
  check_pvc_is_kept
  hibernated=$(field "sbc/$cluster" '{.spec.hibernated}')
  [ "$hibernated" = true ] || [ -n "$dry_run" ] ||
    fail "the cluster $cluster is not hibernated. Stop it with: kubectl standby hibernate $cluster"
  secret_names=$(field "sbc/$cluster" '{.spec.imagePullSecrets[*]}')
  pull_secrets=$(for name in $secret_names; do printf '{name: "%s"}, ' "$name"; done)
  if [ -z "$image" ]; then
    # The cluster's own entry is the one without a group.
    images=$(field "sbc/$cluster" '{range .status.rollout.lastHealthy[*]}{.group}={.image}{"\n"}{end}')
    image=$(printf '%s\n' "$images" | sed -n 's/^=//p')
    [ -n "$image" ] || fail "the status of $cluster names no healthy image; pass --image"
  fi
  # With the ID from the view, a volume whose identity file is damaged stays in the complete set.
  complete_set=$(field "sbv/$cluster" '{.spec.complete[*]}')
  volume=$(printf '%s\n' "$complete_set" | tr ' ' '\n' | sed -n "s|^$node/||p")
}

# Prints the JSONPath $2 within the spec's field $1, which the node's replica group may replace.
setting() {
  of_group=".spec.replicaGroups[?(@.name==\"$group\")].$1"
  is_replaced=${group:+$(field "sbc/$cluster" "{$of_group}")} || exit
  if [ -n "$is_replaced" ]; then field "sbc/$cluster" "{$of_group$2}"; else field "sbc/$cluster" "{.spec.$1$2}"; fi
}

# Prints the JSON object $1, which may be empty, with each further "KEY: VALUE" whose key it lacks.
with_defaults() {
  given=${1#\{}
  shift
  printf '{'
  for default; do
    case $given in *"\"${default%%:*}\":"*) ;; *) printf '%s, ' "$default" ;; esac
  done
  printf '%s' "${given:-"}"}"
}

# The salvage must run as the user who owns the files, and pass the namespace's admission and quota as the node does.
read_pod_settings() {
  group=$(field "pvc/$node" '{.metadata.labels.standby\.dev/group}')
  pod_security=$(setting podTemplate .spec.securityContext)
  pod_security=$(with_defaults "$pod_security" 'runAsNonRoot: true' 'runAsUser: 65532' 'runAsGroup: 65532' \
    'fsGroup: 65532' 'fsGroupChangePolicy: OnRootMismatch' 'seccompProfile: {type: RuntimeDefault}')
  security=$(setting podTemplate '.spec.containers[?(@.name=="node")].securityContext')
  case $security in
    *'"drop":'*) ;;
    *) security=$(printf '%s' "$security" | sed 's/"capabilities":{/&drop: [ALL], /') ;;
  esac
  security=$(with_defaults "$security" 'allowPrivilegeEscalation: false' 'capabilities: {drop: [ALL]}')
  resources=$(setting resources '')
  case $resources in '' | '{}') resources=$DEFAULT_RESOURCES ;; esac
}

manifest() {
  flags="${accept_data_loss:+--accept-data-loss}${accept_auth_off:+, --accept-auth-off}"
  cat <<END
apiVersion: v1
kind: Pod
metadata:
  name: $pod
  labels: {app.kubernetes.io/component: salvage, istio.io/dataplane-mode: none, sidecar.istio.io/inject: "false"}
  annotations: {linkerd.io/inject: disabled}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  imagePullSecrets: [$pull_secrets]
  tolerations: [{operator: Exists}]
  securityContext: $pod_security
  volumes: [{name: data, persistentVolumeClaim: {claimName: $node}}]
  containers:
  - name: salvage
    image: "$image"
    args: [repair, --data-dir=/data, --name=$node, --volume=$volume, $flags]
    resources: $resources
    securityContext: $security
    volumeMounts: [{name: data, mountPath: /data}]
END
}

# Like the operator, this leaves out the default requests if a LimitRange refuses them.
create_pod() {
  manifest | kube create -f - >/dev/null && return
  [ "$resources" = "$DEFAULT_RESOURCES" ] || return 1
  say "Trying again without the default requests"
  resources='{}'
  manifest | kube create -f - >/dev/null
}

# Waits while the pod $1 is in one of the phases $2, and leaves the last one in $phase, which is empty if there is no
# such pod. Fails with the message $4 after $3 seconds.
wait_while() {
  deadline=$(($(date +%s) + $3))
  while :; do
    phase=$(field "pod/$1" '{.status.phase}')
    case " $2 " in *" $phase "*) ;; *) return 0 ;; esac
    [ "$(date +%s)" -lt "$deadline" ] || fail "after $3 s, $4"
    sleep 1
  done
}

wait_until_gone() {
  wait_while "$1" 'Pending Running Succeeded Failed Unknown' "${timeout:-300}" "the pod $1 still exists. $2"
}

# Waits for the salvage to end, and prints its report. The pod stays until the report has been printed.
finish() {
  wait_while "$pod" 'Running Unknown' "${timeout:-3600}" \
    "the pod $pod is still running. Do not wake the cluster; run this command again to keep waiting"
  [ -n "$phase" ] || fail "the pod $pod has disappeared; run this command again"
  # An evicted pod has no log.
  kube logs "$pod" || [ "$phase" = Failed ] || fail "cannot read the log of $pod; run this command again"
  outcome=$(field "pod/$pod" '{.status.phase} {.status.reason}{.status.containerStatuses[*].state.terminated.reason}')
}

remove_pod() {
  check_pvc_is_kept
  kube delete "pod/$pod" --ignore-not-found --wait=false >/dev/null || fail "cannot delete the pod $pod"
  wait_until_gone "$pod" "Check its host"
}

# A salvage that is under way may finish. A pod that has not started is replaced, because its image may be wrong.
remove_earlier_pod() {
  earlier=$(field "pod/$pod" '{.metadata.labels.app\.kubernetes\.io/component}/{.status.phase}')
  case $earlier in
    '') return 0 ;;
    salvage/Pending) ;;
    salvage/*) say "Waiting for the report of an earlier run"; finish ;;
    *) fail "the pod $pod exists, but this script did not create it" ;;
  esac
  remove_pod
}

parse_arguments "$@"
command -v kubectl >/dev/null || fail "kubectl is not installed"
# A node's name ends in a number, so no node has this one.
pod=$node-salvage
read_cluster
read_pod_settings
if [ -n "$dry_run" ]; then
  manifest
  exit
fi
wait_until_gone "$node" "Check that the operator runs, that the cluster is not paused, and that the pod's host is up"
remove_earlier_pod

say "Salvaging the volume of $node in the pod $pod"
create_pod || fail "cannot create the pod $pod; --dry-run prints its manifest, and spec.resources sets its resources"
wait_while "$pod" Pending "${timeout:-300}" \
  "the pod $pod has not started. Fix the cause that \`kubectl describe pod $pod\` shows, and run this command again"
finish
remove_pod
case $outcome in
  Succeeded*) say "Done. Start the cluster with: kubectl standby wake $cluster" ;;
  *) fail "the salvage did not succeed ($outcome). The cluster stays hibernated; keep the PVC $node" ;;
esac

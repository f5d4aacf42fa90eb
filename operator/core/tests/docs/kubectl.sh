# Stands in for kubectl in the tests of salvage.sh, with a hibernated cluster `db`.
#
# Each file in the current directory holds one answer. `phases` lists the phases that the salvage pod will go through,
# one for each poll. Every call that changes something is appended to `changes`.

sleep() { :; }

kubectl() {
  while [ "${1#--}" != "$1" ]; do
    echo "$1" >>global-flags
    shift
  done
  [ ! -e unreachable ] || return 1
  case "$*" in
    'get pvc/db-1 '*/group*) cat group ;;
    'get pvc/db-1 '*labels*) printf db ;;
    'get pvc/db-1 '*deletionTimestamp*) cat pvc-deleted-at ;;
    'get pvc/'*) ;;
    'get sbc/db '*hibernated*) cat hibernated ;;
    'get sbc/db '*imagePullSecrets*) printf 'registry mirror' ;;
    'get sbc/db '*lastHealthy*) cat images ;;
    'get sbc/db '*'.replicaGroups[?(@.name=="eu")]'*) read_spec eu "$*" ;;
    'get sbc/db '*) read_spec spec "$*" ;;
    'get sbv/db '*) printf 'db-11/aaaa db-1/bbbb' ;;
    'get pod/db-1 '*) cat node-phase ;;
    'get pod/db-1-salvage '*) [ ! -e pod ] || describe_pod "$*" ;;
    'logs db-1-salvage') echo "report of the $(cat pod) pod" ;;
    'create -f -') admit_pod ;;
    'delete pod/db-1-salvage '*) echo delete >>changes; rm pod ;;
    *) echo "unexpected: $*" >>changes; return 1 ;;
  esac
}

# Answers the query $2 from the files that start with $1, each of which holds JSON.
read_spec() {
  case $2 in
    *.resources\}) cat "$1-resources" ;;
    *.podTemplate\}) cat "$1-pod-security" "$1-security" ;;
    *.podTemplate.spec.securityContext\}) cat "$1-pod-security" ;;
    *'.podTemplate.spec.containers[?(@.name=="node")].securityContext}') cat "$1-security" ;;
    *) echo "unexpected: $2" >>changes ;;
  esac 2>/dev/null || :
}

admit_pod() {
  cat >manifest
  if [ -e limit-range ] && grep -q requests manifest; then return 1; fi
  echo create >>changes
  echo new >pod
  cp phases pod-phases
}

describe_pod() {
  current=$(head -n 1 pod-phases)
  case $1 in
    *component*) printf '%s' "$(cat component)/$current" ;;
    *)
      printf '%s' "$current"
      # The pod stays in its last phase.
      later=$(tail -n +2 pod-phases)
      [ -z "$later" ] || echo "$later" >pod-phases
      ;;
  esac
}

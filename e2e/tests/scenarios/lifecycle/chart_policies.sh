# The checks of chart_policies.rs. The operator's ServiceAccount is $account, and it watches the namespace `watched`.

# Waits until the arguments after the first make kubectl print the first. The policies read from caches.
expect() {
  wanted=$1
  shift
  for _ in $(seq 120); do
    answer=$(kubectl "$@" --dry-run=server 2>&1 || :)
    case $answer in *"$wanted"*) return ;; esac
    sleep 0.5
  done
  echo "kubectl $*: expected '$wanted', got: $answer" >&2
  exit 1
}

create_cluster() {
  kubectl create -n "$1" -f - <<END
apiVersion: standby.dev/v1alpha1
kind: StandbyCluster
metadata: {name: db, finalizers: [standby.dev/view]}
spec: {storage: {size: 1Gi}}
---
apiVersion: standby.dev/v1alpha1
kind: StandbyView
metadata: {name: db, finalizers: [standby.dev/view]}
spec: {clusterId: a, epoch: 1, alone: false, synchronous: [], primary: db-1/0000000000000001, complete: [db-1/0000000000000001]}
END
}

# Creates a Secret with the labels that the operator gives it.
create_secret() {
  kubectl create secret generic -n "$1" "$2"
  kubectl label secret -n "$1" "$2" standby.dev/cluster=db app.kubernetes.io/managed-by=standby-operator
}

protect() {
  kubectl patch sbc db -n "$1" --type=merge -p "{\"spec\": {\"deletionProtection\": $2}}"
}

create_cluster default
create_cluster watched

# The operator changes nothing outside its namespaces, and needs no Role to remove its finalizers inside.
operator=--as=system:serviceaccount:$account
release='{"metadata": {"finalizers": null}}'
template='{"spec": {"podTemplate": {"spec": {"serviceAccountName": "other"}}}}'
expect 'outside its watchNamespaces' patch sbc db "$operator" --type=merge -p "$template"
expect patched patch sbc db --type=merge -p "$template"
kubectl delete roles,rolebindings --all -n watched
for kind in sbc sbv; do
  expect 'outside its watchNamespaces' patch "$kind" db "$operator" --type=merge -p "$release"
  expect patched patch "$kind" db -n watched "$operator" --type=merge -p "$release"
done
# A policy that is left behind does not stop an operator that has since been given the namespace.
kubectl create role operator --verb=watch --resource=standbyclusters.standby.dev
kubectl create rolebinding operator --role=operator --serviceaccount="$account"
expect patched patch sbc db "$operator" --type=merge -p "$release"

# Of a protected cluster's Secrets, only the CA stays.
refused='is the CA of StandbyCluster db'
for name in db-ca db-feed-ca db-user-ca db-client-tls; do create_secret default "$name"; done
protect default true
expect "$refused" delete secret db-ca
expect "$refused" delete secrets -l standby.dev/cluster=db
for name in db-feed-ca db-user-ca db-client-tls; do expect deleted delete secret "$name"; done

own_ca() {
  owner="{\"apiVersion\": \"standby.dev/v1alpha1\", \"kind\": \"StandbyCluster\", \"name\": \"db\", \"uid\": \"$1\"}"
  kubectl patch secret db-ca --type=merge -p "{\"metadata\": {\"ownerReferences\": [$owner]}}"
}
own_ca an-earlier-cluster
expect deleted delete secret db-ca
own_ca "$(kubectl get sbc db -o 'jsonpath={.metadata.uid}')"
expect "$refused" delete secret db-ca
protect default false
expect deleted delete secret db-ca

# The user's own CA belongs to another tool.
protect default true
expect "$refused" delete secret db-ca
kubectl label secret db-ca standby.dev/cluster- app.kubernetes.io/managed-by-
expect deleted delete secret db-ca

# A namespace that is being deleted is not held up. No controller empties it here.
create_secret watched db-ca
protect watched true
expect "$refused" delete secret db-ca -n watched
protect watched false
expect deleted delete namespace watched
kubectl delete namespace watched --wait=false
protect watched true
sleep 1
expect deleted delete secret db-ca -n watched

//! Each preset of the chart `standby-cluster` installs with `helm install --wait`, also while its Secrets
//! come late.

use standby_e2e::error::{Result, ensure};
use standby_e2e::paths;

use crate::runner::TestEnv;

/// Stands in for the CRDs that the preset `kamaji` needs and that no earlier test has left.
const CREATE_CRDS: &str = r#"
define() {
  kubectl get crd "$2.$1" || kubectl create -f - <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: $2.$1, labels: {test: presets}}
spec:
  group: $1
  scope: $4
  names: {plural: $2, kind: $3}
  versions:
  - {name: $5, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
END
  kubectl wait --for=condition=Established crd "$2.$1"
}
define cert-manager.io issuers Issuer Namespaced v1
define cert-manager.io certificates Certificate Namespaced v1
define kamaji.clastix.io datastores DataStore Cluster v1alpha1
"#;
/// Issues the Secrets well after the cluster has missed them.
const ISSUE_LATE: &str = r#"
kubectl wait sbc/kamaji --for=create --timeout=1m
kubectl wait sbc/kamaji --timeout=1m --for='jsonpath={.status.conditions[?(@.type=="Reconciling")].reason}=ObjectRefused'
sleep 8
openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=late -keyout late.key -out late.crt
for name in ca server; do kubectl create secret tls "kamaji-kamaji-$name" --cert=late.crt --key=late.key; done
rm late.key late.crt
"#;

pub async fn run(env: &TestEnv) -> Result<()> {
    let shell = async |commands: &str| env.cluster.api.shell(&env.namespace, commands).await;
    install(env, "default", "").await?;
    install(env, "plaintext", "plaintext").await?;
    shell(CREATE_CRDS).await?;
    let late = tokio::try_join!(install(env, "kamaji", "kamaji"), shell(ISSUE_LATE));
    shell("kubectl delete datastore kamaji --ignore-not-found\nkubectl delete crd -l test=presets")
        .await?;
    late.map(drop)
}

/// Installs the cluster `name`, and deletes it again to free the hosts.
async fn install(env: &TestEnv, name: &str, preset: &str) -> Result<()> {
    let api = &env.cluster.api;
    let chart = paths::cluster_chart().to_string_lossy().into_owned();
    // The hosts are too small for the default requests.
    let values = format!(
        "--set=preset={preset},labels.test=presets,spec.deletionProtection=false,\
         spec.storage.size=1Gi,spec.resources.requests.cpu=10m"
    );
    let install = ["install", name, &chart, "-n", &env.namespace, &values];
    api.helm(&[&install[..], &["--wait", "--timeout=3m"]].concat())
        .await?;
    let get = r#"kubectl get sbc -l test=presets -o 'jsonpath={.items[*].status.conditions[?(@.type=="Ready")].status}'"#;
    let ready = api.shell(&env.namespace, get).await?;
    ensure(ready.trim() == "True", || {
        format!("Helm has returned, but Ready of {name} is {ready:?}")
    })?;
    let delete = format!("kubectl delete sbc {name} --cascade=foreground");
    api.shell(&env.namespace, &delete).await.map(drop)
}

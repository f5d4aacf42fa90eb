//! Where the API server enforces owner reference permissions, the operator may change the owner of
//! every kind of object that it owns. It needs that to adopt them after a restore.

use standby_e2e::error::{Result, ensure};
use standby_e2e::operator::{OPERATOR_NAMESPACE, RELEASE};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    env.database("db").await?;
    let change_owner = async |user: &str, object: &str| {
        let patch = format!(
            "kubectl patch {object} --as={user} --dry-run=server --type=merge \
             -p '{{\"metadata\":{{\"ownerReferences\":null}}}}'"
        );
        api.shell(&env.namespace, &patch).await
    };

    let grant = "kubectl create role patcher --verb=get,patch --resource=secrets\n\
                 kubectl create rolebinding patcher --role=patcher --user=patcher";
    api.shell(&env.namespace, grant).await?;
    let refusal = format!("{:?}", change_owner("patcher", "secret/db-1-tls").await);
    ensure(refusal.contains("cannot set an ownerRef"), || {
        format!("the API server does not enforce owner reference permissions: {refusal}")
    })?;

    let operator = format!("system:serviceaccount:{OPERATOR_NAMESPACE}:{RELEASE}");
    for kind in ["sbv", "secret", "service", "endpointslice", "pod", "pdb"] {
        let list = format!("kubectl get {kind} -l standby.dev/cluster=db -o name");
        let names = api.shell(&env.namespace, &list).await?;
        ensure(!names.is_empty(), || format!("db has no {kind}"))?;
        change_owner(&operator, names.lines().next().unwrap_or_default()).await?;
    }
    Ok(())
}

//! The users of an etcd cluster, and their connections.

use std::fmt::Debug;

use etcd_client::{Client, ConnectOptions, Permission, UserAddOptions};
use serde_json::{Value, json};
use standby_e2e::command::poll_until;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::{LONG_PUT_TIMEOUT, POD_REPLACED_TIMEOUT};
use standby_testkit::Ca;
use standby_workload::Target;

use crate::runner::TestEnv;

pub fn unexpected(error: impl Debug) -> Error {
    Error::Unexpected(format!("{error:?}"))
}

pub fn expect_error<T>(result: std::result::Result<T, impl Debug>, text: &str) -> Result<()> {
    let seen = result.map_or_else(|error| format!("{error:?}"), |_| "success".to_owned());
    ensure(seen.contains(text), || format!("not {text:?}: {seen}"))
}

/// `target`, with a client certificate of `ca` for the user `name`.
pub fn certify(ca: &Ca, target: &Target, name: &str) -> Result<Target> {
    let mut target = target.clone();
    let tls = target.tls.as_mut().ok_or_else(|| unexpected("no TLS"))?;
    (tls.certificate, tls.key) = ca.issue(rand::random(), name, &[]);
    Ok(target)
}

pub async fn store_secret(env: &TestEnv, name: &str, data: Value) -> Result<()> {
    let metadata = json!({"name": name, "namespace": env.namespace});
    let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata});
    secret["stringData"] = data;
    let api = &env.cluster.api;
    api.apply_text(&secret.to_string()).await.map(drop)
}

pub async fn try_connect(target: &Target, user: Option<(&str, &str)>) -> Result<Client> {
    let mut options = ConnectOptions::new().with_timeout(LONG_PUT_TIMEOUT);
    if let Some((name, password)) = user {
        options = options.with_user(name, password);
    }
    let mut client = target.client(options).await?;
    client.status().await?;
    Ok(client)
}

pub async fn connect(target: &Target, user: Option<(&str, &str)>) -> Result<Client> {
    poll_until("a connection", POD_REPLACED_TIMEOUT, async || {
        let connected = try_connect(target, user).await;
        connected.map_err(|error| format!("{error:?}"))
    })
    .await
}

/// The calls of Kamaji's etcd driver, in its order.
pub async fn add_tenant(admin: &mut Client, name: &str, password: Option<&str>) -> Result<()> {
    expect_error(admin.user_get(name).await, "user name not found")?;
    let options = password
        .is_none()
        .then(|| UserAddOptions::new().with_no_pwd());
    admin
        .user_add(name, password.unwrap_or(""), options)
        .await?;
    expect_error(admin.role_get(name).await, "role name not found")?;
    admin.role_add(name).await?;
    let prefix = Permission::read_write(format!("/{name}/")).with_prefix();
    admin.role_grant_permission(name, prefix).await?;
    admin.user_grant_role(name, name).await?;
    Ok(())
}

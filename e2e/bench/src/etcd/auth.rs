//! Runs a workload as a user without the root role, with auth enabled only for that run.

use etcd_client::{Client, ConnectOptions, Permission};

use super::{Report, once};
use standby_e2e::error::Result;
use standby_e2e::limits::API_CALL_TIMEOUT;
use standby_e2e::programs::Programs;

const ROOT: &str = "root";
/// The name of the user and of its role, and both users' password.
const BENCH: &str = "bench";

/// Like [`once`], with a simple token for each connection.
pub(super) async fn once_as_user(
    programs: &Programs,
    endpoints: &str,
    load: &str,
) -> Result<Report> {
    let urls: Vec<&str> = endpoints.split(',').collect();
    let options = ConnectOptions::new().with_timeout(API_CALL_TIMEOUT);
    let mut client = Client::connect(&urls, Some(options.clone())).await?;
    client.role_add(BENCH).await?;
    let keys = Permission::read_write("").with_all_keys();
    client.role_grant_permission(BENCH, keys).await?;
    for name in [ROOT, BENCH] {
        client.user_add(name, BENCH, None).await?;
        client.user_grant_role(name, name).await?;
    }
    client.auth_enable().await?;
    let load = format!("--user={BENCH}:{BENCH} {load}");
    let report = once(programs, endpoints, &load).await?;
    let mut root = Client::connect(&urls, Some(options.with_user(ROOT, BENCH))).await?;
    root.auth_disable().await?;
    for name in [ROOT, BENCH] {
        client.user_delete(name).await?;
    }
    client.role_delete(BENCH).await?;
    Ok(report)
}

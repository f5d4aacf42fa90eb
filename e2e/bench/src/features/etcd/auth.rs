//! The calls of the auth service, and requests of a user without the root role.

use std::path::Path;

use etcd_client::{Client, ConnectOptions, GetOptions, Permission, RoleRevokePermissionOptions};
use standby_e2e::error::{Error, Result};
use standby_e2e::limits::COMMAND_TIMEOUT;

use super::watches::{open, prefix, receive};
use super::{CALLS, Site, each, each_of, expect, key, value};

/// With the default cost, a row with passwords would time only bcrypt.
pub(super) const CHEAP_HASHES: &str = "--bcrypt-cost=4";
const ROOT: &str = "root";
/// The name of a user and of its role, and every user's password.
const USER: &str = "bench";
const RANGES: usize = 300;
const USERS: usize = 100;

pub(super) fn jwt_flags(directory: &Path) -> Result<Vec<String>> {
    let key = directory.join("jwt.key");
    std::fs::write(&key, value(0, 32)).map_err(Error::file("write", &key))?;
    let token = format!(
        "--auth-token=jwt,sign-method=HS256,priv-key={}",
        key.display()
    );
    Ok(vec![CHEAP_HASHES.to_owned(), token])
}

async fn login(site: &Site<'_>, user: &str) -> Result<Client> {
    let options = ConnectOptions::new().with_timeout(COMMAND_TIMEOUT);
    Ok(Client::connect([&site.server.url], Some(options.with_user(user, USER))).await?)
}

/// Enables authentication, times the requests of a user with many permissions, and returns root's client.
pub(super) async fn requests(site: &Site<'_>) -> Result<Client> {
    let (ranges, calls) = (site.scaled(RANGES), site.scaled(CALLS));
    let range = |at| key("/tenant/", at % ranges);
    let mut client = site.client();
    client.role_add(USER).await?;
    for at in 0..ranges {
        let permission = Permission::read_write(range(at)).with_prefix();
        client.role_grant_permission(USER, permission).await?;
    }
    for name in [ROOT, USER] {
        client.user_add(name, USER, None).await?;
        client.user_grant_role(name, name).await?;
    }
    client.auth_enable().await?;

    let user = login(site, USER).await?;
    let work = "1,000 calls, 300 permissions";
    let put = async |at| {
        let put = user.kv_client().put(range(at), value(at, 256), None).await;
        Ok(put?.header().is_some())
    };
    site.step("put", work, async || each(calls, put).await)
        .await?;
    let get = async |at| {
        let options = Some(GetOptions::new().with_prefix());
        Ok(user.kv_client().get(range(at), options).await?.count() == 1)
    };
    site.read("get", work, async || each(calls, get).await)
        .await;
    site.once("watch", "300 streams and permissions", async || {
        each(ranges, async |at| {
            let mut stream = open(&user, &range(at), prefix()).await?;
            put(at).await?;
            receive(&mut stream, 1).await.map(|()| true)
        })
        .await
    })
    .await;
    let authenticate = async |_| {
        let mut auth = site.client.auth_client();
        let login = auth.authenticate(USER.into(), USER.into()).await?;
        Ok(!login.token().is_empty())
    };
    let logins = async || each(site.scaled(USERS), authenticate).await;
    site.once("authenticate", "100 calls", logins).await;
    login(site, ROOT).await
}

pub(super) async fn run(site: &Site<'_>) -> Result<()> {
    let root = Box::pin(requests(site)).await?;
    let auth = || root.auth_client();
    let users = site.scaled(USERS);
    let name = |at| key("name-", at);
    // etcd refuses a change that races with another.
    macro_rules! change {
        ($name:literal, |$at:ident| $call:expr) => {
            let call = async |$at| Ok($call.await?.header().is_some());
            let calls = async || each_of(users, 1, call).await;
            site.step($name, "100 users and roles", calls).await?;
        };
    }
    change!("user-add", |at| auth().user_add(name(at), USER, None));
    change!("role-add", |at| auth().role_add(name(at)));
    let permission = |at| Permission::read(name(at)).with_prefix();
    change!("grant-permission", |at| auth()
        .role_grant_permission(name(at), permission(at)));
    change!("grant-role", |at| auth()
        .user_grant_role(name(at), name(at)));
    change!("change-password", |at| auth()
        .user_change_password(name(at), "other"));

    let list = async || expect(auth().user_list().await?.users().len(), users + 2);
    site.read("user-list", "100 users", list).await;
    let list = async || expect(auth().role_list().await?.roles().len(), users + 1);
    site.read("role-list", "100 roles", list).await;
    let get = async |at| Ok(auth().user_get(name(at)).await?.roles().len() == 1);
    site.read("user-get", "100 users", async || each(users, get).await)
        .await;
    site.read("role-get", "300 permissions", async || {
        let role = auth().role_get(USER).await?;
        expect(role.permissions().len(), site.scaled(RANGES))
    })
    .await;

    let range = || Some(RoleRevokePermissionOptions::new().with_prefix());
    change!("revoke-permission", |at| auth().role_revoke_permission(
        name(at),
        name(at),
        range()
    ));
    change!("revoke-role", |at| auth()
        .user_revoke_role(name(at), name(at)));
    change!("role-delete", |at| auth().role_delete(name(at)));
    change!("user-delete", |at| auth().user_delete(name(at)));
    Ok(())
}

//! The primary's work on the declared users, and what they may do in the services.

use standby_core::credentials::Credential;
use standby_interface::{ClientIdentity, User, UserList, UsersStatus};

use super::*;
use crate::error::AuthError;
use crate::pb::etcdserverpb::auth_server::Auth;
use crate::pb::etcdserverpb::{
    AuthDisableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest,
};
use crate::server::Peer;
use crate::services::auth::AuthService;

const CLIENT: &str = "client.standby.dev";

fn peer(name: &str) -> Peer {
    Peer::from(ClientIdentity {
        common_name: Some(name.into()),
        is_node: false,
        credential: (![CLIENT, "root"].contains(&name)).then(Credential::default),
    })
}

fn by<T>(name: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(peer(name));
    request
}

impl Fixture {
    /// Pushes users who may each write `NAME/`. The one named `kube` is an API server.
    fn push_users(&self, names: &[&str]) -> UserList {
        let users = names.iter().map(|&name| User {
            name: name.into(),
            read_write: vec![format!("{name}/")],
            is_api_server: name == "kube",
            ..User::default()
        });
        let list = UserList {
            id: 7,
            epoch: Some(self.node.role().epoch),
            users: users.collect(),
            has_other_clients: false,
            only_narrows: false,
        };
        self.node.guard().declared_users().set(Some(list.clone()));
        list
    }

    async fn declare(&self, names: &[&str]) -> UsersStatus {
        self.node.maintain_users(&self.push_users(names)).await
    }

    async fn put_by(&self, name: &str, key: &str) -> Result<(), Code> {
        let written = self.kv().put(by(name, put(key, "v"))).await;
        written.map(drop).map_err(|status| status.code())
    }
}

#[tokio::test]
async fn a_declared_user_never_has_more_than_its_prefix() {
    let f = Fixture::new();
    assert_eq!(f.put_by("shop", "other").await, Err(Code::Unavailable));
    assert_eq!(f.put_by(CLIENT, "other").await, Ok(()));

    let list = f.push_users(&["shop"]);
    assert_eq!(f.node.maintain_users(&list).await.applied, list.id);
    assert_eq!(f.put_by("shop", "shop/1").await, Ok(()));
    assert_eq!(f.put_by("shop", "other").await, Err(Code::PermissionDenied));
    assert_eq!(f.put_by(CLIENT, "other").await, Ok(()));

    let position = f.node.view().applied();
    let barriers = f.replication.barriers.load(Ordering::Relaxed);
    f.node.maintain_users(&list).await;
    assert_eq!(f.node.view().applied(), position);
    assert_eq!(f.replication.barriers.load(Ordering::Relaxed), barriers);
}

#[tokio::test]
async fn a_user_with_a_password_is_neither_taken_over_nor_opened_by_an_old_certificate() {
    let f = Fixture::new();
    f.declare(&["shop"]).await;
    f.declare(&[]).await;
    let auth = AuthService::new(f.node.clone());
    let (name, password) = ("shop".to_owned(), "secret".to_owned());
    let user = AuthUserAddRequest {
        name: name.clone(),
        password: password.clone(),
        ..AuthUserAddRequest::default()
    };
    auth.user_add(by(CLIENT, user)).await.unwrap();
    let (user, role) = (name.clone(), "root".to_owned());
    let grant = by(CLIENT, AuthUserGrantRoleRequest { user, role });
    auth.user_grant_role(grant).await.unwrap();
    assert_eq!(f.put_by("shop", "other").await, Err(Code::PermissionDenied));

    let status = f.declare(&["kube", "shop"]).await;
    assert_eq!(status.applied, 0);
    assert!(status.failure.unwrap().contains("shop exists"));
    assert_eq!(f.put_by("kube", "kube/1").await, Ok(()));
    let login = Request::new(AuthenticateRequest { name, password });
    auth.authenticate(login).await.unwrap();
}

#[tokio::test]
async fn the_first_user_does_not_lock_out_the_clients_of_another_ca() {
    for is_in_use in [true, false] {
        let f = Fixture::new();
        let write = async || f.kv().put(Request::new(put("key", "v"))).await.is_ok();
        if is_in_use {
            assert!(write().await);
        }
        let mut list = f.push_users(&["shop"]);
        list.has_other_clients = true;
        let status = f.node.maintain_users(&list).await;
        assert_eq!(status.failure.is_some(), is_in_use);
        assert_eq!(status.applied == list.id, !is_in_use);
        assert_eq!(write().await, is_in_use);
    }
}

#[tokio::test]
async fn only_the_primary_of_the_lists_epoch_applies_it() {
    let f = Fixture::new();
    let list = f.push_users(&["shop"]);
    f.set_role(Role::Follower);
    assert_eq!(f.node.maintain_users(&list).await, UsersStatus::default());
    f.set_role(Role::Primary);
    let role = &f.replication.role;
    role.send_modify(|info| info.epoch = info.epoch.next());
    assert_eq!(f.node.maintain_users(&list).await, UsersStatus::default());
    assert_eq!(f.node.view().applied(), Position::START);

    assert_eq!(f.declare(&["shop"]).await.applied, list.id);
    f.set_role(Role::Follower);
    assert_eq!(f.node.maintain_users(&list).await.applied, list.id);
}

#[tokio::test]
async fn a_full_disk_is_reported_and_delays_no_revocation() {
    let full = || ReplicationError::DiskFull {
        free_bytes: 0,
        needed_bytes: 1,
    };
    let f = Fixture::new();
    f.fail_with(full());
    assert!(f.declare(&["shop"]).await.failure.is_some());
    assert!(!f.node.view().auth().is_enabled());

    let f = Fixture::new();
    f.declare(&["gone", "shop"]).await;
    f.fail_with(full());
    let mut list = f.push_users(&["new", "shop"]);
    list.users[1].read_write.clear();
    let status = f.node.maintain_users(&list).await;
    assert!(
        status.applied == 0 && status.failure.is_some(),
        "{status:?}"
    );
    for name in ["gone", "shop"] {
        let read = f
            .kv()
            .range(by(name, range(&format!("{name}/1"), "")))
            .await;
        assert_eq!(rejection(read).0, Code::PermissionDenied);
    }
}

#[tokio::test]
async fn an_api_servers_compaction_succeeds_and_keeps_the_history() {
    let f = Fixture::new();
    f.declare(&["kube", "shop"]).await;
    for key in ["kube/1", "compact_rev_key"] {
        assert_eq!(f.put_by("kube", key).await, Ok(()));
    }
    let (revision, physical) = (f.node.view().current_revision(), false);
    let request = |name| by(name, CompactionRequest { revision, physical });
    f.kv().compact(request("kube")).await.unwrap();
    let refused = f.kv().compact(request("shop")).await;
    assert_eq!(rejection(refused).0, Code::PermissionDenied);
    assert!(f.node.view().compacted_revision() < revision);
    f.kv().compact(request(CLIENT)).await.unwrap();
    assert_eq!(f.node.view().compacted_revision(), revision);
}

#[tokio::test]
async fn auth_can_be_disabled_only_once_the_list_is_empty() {
    let f = Fixture::new();
    let auth = AuthService::new(f.node.clone());
    f.declare(&["shop"]).await;
    let refused = auth.auth_disable(by(CLIENT, AuthDisableRequest {})).await;
    assert_eq!(rejection(refused).1, AuthError::UsersDeclared.to_string());
    f.declare(&[]).await;
    let disabled = auth.auth_disable(by(CLIENT, AuthDisableRequest {})).await;
    disabled.unwrap();
    f.declare(&[]).await;
    let store = f.node.view().auth().get();
    assert!(!store.enabled && store.roles.is_empty());
    assert_eq!(f.put_by("shop", "other").await, Err(Code::Unavailable));
}

#[tokio::test]
async fn the_gateway_takes_only_a_declared_users_certificate_and_none_from_a_browser() {
    let f = Fixture::new();
    f.declare(&["shop"]).await;
    let counts = |name, is_browser| {
        let seen = f.node.guard().in_gateway(&peer(name), is_browser);
        assert_eq!(seen.is_declared(), peer(name).is_declared());
        seen.common_name() == Some(name)
    };
    assert!(counts("shop", false) && counts(CLIENT, false));
    assert!(!counts("root", false) && !counts("shop", true) && !counts(CLIENT, true));
}

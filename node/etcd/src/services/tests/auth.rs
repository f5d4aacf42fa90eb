//! Auth in the services. The differential test compares the rules themselves with etcd's.

use std::path::Path;

use futures::FutureExt as _;
use tonic::metadata::MetadataValue;

use super::*;
use crate::auth::ROOT;
use crate::auth::tests::{machine, revoke_role, run_as};
use crate::command;
use crate::error::AuthError;
use crate::health::{Check, HealthChecks, HealthSource};
use crate::pb::etcdserverpb::auth_server::Auth;
use crate::pb::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthUserChangePasswordRequest,
    AuthenticateRequest,
};
use crate::services::auth::AuthService;

impl Fixture {
    /// A node with `--root-password-file`.
    fn managed(state: Machine, file: &Path) -> Self {
        let mut fixture = Self::on(state, None);
        let mut options = AuthOptions::default();
        options.bcrypt_cost = Some(4);
        options.root_password_file = Some(file.to_owned());
        let parts = NodeParts {
            replication: Arc::<FakeReplication>::clone(&fixture.replication),
            view: fixture.node.view().clone(),
            quota_backend_bytes: None,
            clock: Arc::<ManualClock>::clone(&fixture.clock),
        };
        fixture.node = Node::new(parts, RequestLimits::default(), &options);
        fixture
    }

    fn auth(&self) -> AuthService {
        AuthService::new(self.node.clone())
    }

    async fn log_in(&self, password: &str) -> Result<String, Status> {
        let name = ROOT.to_owned();
        let password = password.to_owned();
        let request = Request::new(AuthenticateRequest { name, password });
        Ok(self.auth().authenticate(request).await?.into_inner().token)
    }

    /// A token of the user `a`.
    fn tenant(&self) -> String {
        self.token_of("a")
    }

    pub(super) fn token_of(&self, user: &str) -> String {
        let cluster_id = self.node.current_header().cluster_id;
        let now = std::time::UNIX_EPOCH.elapsed().unwrap();
        let tokens = AuthOptions::default().tokens(cluster_id);
        let store = self.node.view().auth().get();
        tokens.issue(&store, user, now).unwrap()
    }
}

pub(super) fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let token = MetadataValue::try_from(token).unwrap();
    request.metadata_mut().insert("token", token);
    request
}

fn error(error: AuthError) -> (Code, String) {
    (error.code(), error.to_string())
}

fn password_file(password: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), password).unwrap();
    file
}

#[tokio::test]
async fn a_permission_revoked_between_check_and_apply_stops_the_write() {
    let f = Fixture::on(machine(), None);
    let all = u32::try_from(PERMITS).unwrap();
    let held = f.replication.permits.acquire_many(all).await.unwrap();
    let kv = f.kv();
    let mut write = kv.put(with(&f.tenant(), put("a/1", "v")));
    assert!((&mut write).now_or_never().is_none());
    let revoke = command::auth(revoke_role("a"));
    run_as(&mut f.replication.machine.lock(), ROOT, revoke);
    drop(held);
    assert_eq!(rejection(write.await), error(AuthError::PermissionDenied));
    assert_eq!(f.replication.machine.lock().get("a/1"), None);
}

#[tokio::test]
async fn refused_and_ineffective_requests_are_not_logged() {
    let f = Fixture::new();
    let enabled = f
        .auth()
        .auth_enable(Request::new(AuthEnableRequest {}))
        .await;
    assert_eq!(rejection(enabled), error(AuthError::RootUserMissing));
    let disable = Request::new(AuthDisableRequest {});
    f.auth().auth_disable(disable).await.unwrap();
    assert_eq!(f.node.view().applied(), Position::START);

    let f = Fixture::on(machine(), None);
    let before = f.node.view().applied();
    let outside = f.kv().put(with(&f.tenant(), put("b/1", "v"))).await;
    assert_eq!(rejection(outside), error(AuthError::PermissionDenied));
    let role = with(&f.tenant(), AuthRoleAddRequest { name: "b".into() });
    let added = f.auth().role_add(role).await;
    assert_eq!(rejection(added), error(AuthError::PermissionDenied));
    assert_eq!(f.node.view().applied(), before);
}

#[tokio::test(start_paused = true)]
async fn a_root_password_file_closes_the_node_until_auth_is_on() {
    let file = password_file("first\n");
    let f = Fixture::managed(Machine::new(), file.path());
    let not_ready = error(AuthError::NotReady);
    assert_eq!(rejection(f.put(put("k", "v")).await), not_ready);
    assert_eq!(rejection(f.log_in("first").await), not_ready);
    let checks = HealthChecks::new(f.node.clone(), f.replication.role());
    checks.check(Check::LinearizableRead).await.unwrap();

    f.node.maintain_auth(&mut None).await.unwrap();
    checks.check(Check::LinearizableRead).await.unwrap();
    let anonymous = f.put(put("k", "v")).await;
    assert_eq!(rejection(anonymous), error(AuthError::UserEmpty));
    let token = f.log_in("first").await.unwrap();
    let disabled = f
        .auth()
        .auth_disable(with(&token, AuthDisableRequest {}))
        .await;
    assert_eq!(rejection(disabled), error(AuthError::Managed));
    let change = AuthUserChangePasswordRequest {
        name: ROOT.to_owned(),
        ..AuthUserChangePasswordRequest::default()
    };
    let changed = f.auth().user_change_password(with(&token, change)).await;
    assert_eq!(rejection(changed), error(AuthError::Managed));
}

#[tokio::test]
async fn the_root_password_follows_its_file_and_only_then_changes() {
    let file = password_file("first");
    let f = Fixture::managed(machine(), file.path());
    f.node.maintain_auth(&mut None).await.unwrap();
    let token = f.log_in("first").await.unwrap();
    let applied = f.node.view().applied();
    // As on a new primary, which has not verified the password yet.
    let mut verified = None;
    f.node.maintain_auth(&mut verified).await.unwrap();
    std::fs::write(file.path(), "").unwrap();
    f.node.maintain_auth(&mut verified).await.unwrap_err();
    f.node.check_root_password_file().unwrap();
    let new = Fixture::managed(Machine::new(), file.path());
    new.node.check_root_password_file().unwrap_err();
    assert_eq!(f.node.view().applied(), applied);

    std::fs::write(file.path(), "second").unwrap();
    f.node.maintain_auth(&mut verified).await.unwrap();
    assert_eq!(rejection(f.log_in("first").await), error(AuthError::Failed));
    let stale = f.kv().put(with(&token, put("k", "v"))).await;
    assert_eq!(rejection(stale), error(AuthError::InvalidToken));
    f.set_role(Role::Follower);
    let token = f.log_in("second").await.unwrap();
    let read = RangeRequest {
        serializable: true,
        ..range("k", "")
    };
    f.kv().range(with(&token, read)).await.unwrap();
}

#[tokio::test]
async fn imported_users_get_a_token_key() {
    let mut state = machine();
    let mut batch = standby_store::engine::Batch::default();
    batch.remove(Bytes::from_static(b"uk"));
    state.engine.write(batch).unwrap();
    state.reopen();
    let f = Fixture::on(state, None);
    f.node.maintain_auth(&mut None).await.unwrap();
    let write = with(&f.tenant(), put("a/1", "v"));
    f.kv().put(write).await.unwrap();
}

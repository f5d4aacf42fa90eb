//! The Auth service. Any node answers `Authenticate` and `AuthStatus`; the rest needs the primary.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tonic::{Request, Response, Status};

use super::guard::Credentials;
use super::node::Node;
use crate::auth::{Access, AuthStore, ROOT, new_token_key};
use crate::call::Call;
use crate::command::{self, Caller};
use crate::error::{AuthError, EtcdError};
use crate::limits::{AUTH_MEMORY_DIVISOR, PASSWORD_HASH_BYTES};
use crate::pb::authpb::{Permission, permission::Type};
use crate::pb::commandpb::auth_change::Change;
use crate::pb::commandpb::{AddUser, Disable, SetPassword};
use crate::pb::etcdserverpb::auth_server::Auth;
use crate::pb::etcdserverpb::{self as pb, ResponseHeader};
use crate::state::ledger_bytes;
use crate::trace::AuthChange;

type Answer<T> = Result<Response<T>, Status>;
type Header = Option<ResponseHeader>;

/// The origin of a change. The default value stands for the node itself.
#[derive(Default)]
pub(super) struct Requester {
    caller: Option<Caller>,
    call: Option<Call>,
}

impl Requester {
    /// The node, for a change that needs the root role. That user exists whenever auth is on.
    pub fn root() -> Self {
        Self {
            caller: Some(Caller::named(ROOT)),
            call: None,
        }
    }
}

/// etcdserverpb.Auth
pub struct AuthService {
    node: Node,
}

/// Whether `change` makes the users and roles larger. An ordinary change of a password does not.
fn takes_memory(change: &Change) -> bool {
    match change {
        Change::AddUser(_)
        | Change::AddRole(_)
        | Change::GrantRole(_)
        | Change::GrantPermission(_) => true,
        Change::SetPassword(set) => set.password_hash.len() > PASSWORD_HASH_BYTES,
        _ => false,
    }
}

impl Node {
    /// Logs `change` and returns `true`, unless it fails or has no effect.
    pub(super) async fn change_auth(
        &self,
        change: Change,
        Requester { caller, call }: Requester,
    ) -> Result<bool, EtcdError> {
        self.barrier().await?;
        let store = self.view().auth().get();
        let pairs = store.plan(&change)?;
        if pairs.is_empty() {
            return Ok(false);
        }
        if let Some(limit) = self.view().memory().limit()
            && takes_memory(&change)
        {
            let mut bytes = store.memory_bytes();
            // One grant can multiply the ledger, so this counts the result.
            if self.limits().tenant_quota_bytes.is_some() {
                let mut changed = AuthStore::clone(&store);
                for (key, value) in pairs {
                    changed
                        .set(&key, value.as_deref())
                        .map_err(EtcdError::Storage)?;
                }
                bytes += ledger_bytes(&changed);
            }
            if bytes >= limit / AUTH_MEMORY_DIVISOR {
                return Err(AuthError::MemoryFull.into());
            }
        }
        let line = AuthChange::new(&change, call.as_ref().and_then(Call::trace));
        let written = self.write_as(command::auth(change), caller).await;
        let revision = written.as_ref().map(|_| self.view().auth().get().revision);
        line.finish(revision.map_err(EtcdError::code));
        written.map(|_| true)
    }
}

impl AuthService {
    /// Creates the service for `node`.
    pub fn new(node: Node) -> Self {
        Self { node }
    }

    fn header(&self) -> ResponseHeader {
        self.node.current_header()
    }

    /// Checks a request against the primary's current state, and returns its user and message.
    async fn admit<T: Sync>(
        &self,
        request: Request<T>,
        rule: impl Fn(Access<'_>, &T) -> Result<(), AuthError>,
    ) -> Result<(Requester, T), EtcdError> {
        self.node.check_leader(request.metadata())?;
        self.node.check_primary()?;
        self.node.barrier().await?;
        let (who, message) = Credentials::split(request);
        let caller = self.node.authorize(&who, |access| rule(access, &message));
        let caller = caller.await?;
        let call = who.extensions().get().cloned();
        Ok((Requester { caller, call }, message))
    }

    async fn admit_admin<T: Sync>(&self, request: Request<T>) -> Result<(Requester, T), EtcdError> {
        self.admit(request, |access, _| access.admin()).await
    }

    async fn log(&self, change: Change, requester: Requester) -> Result<Header, EtcdError> {
        let undoes_flag = match &change {
            Change::Disable(_) => true,
            Change::SetPassword(set) => set.name == ROOT,
            _ => false,
        };
        if undoes_flag && self.node.guard().root_password_file().is_some() {
            return Err(AuthError::Managed.into());
        }
        if matches!(change, Change::Disable(_)) && self.node.guard().declared_users().any(|_| true)
        {
            return Err(AuthError::UsersDeclared.into());
        }
        self.node.change_auth(change, requester).await?;
        Ok(Some(self.header()))
    }

    /// Serves a request that needs the root role and becomes one change.
    async fn change<T: Sync>(
        &self,
        request: Request<T>,
        change: impl FnOnce(T) -> Change,
    ) -> Result<Header, EtcdError> {
        let (requester, message) = self.admit_admin(request).await?;
        self.log(change(message), requester).await
    }

    fn store(&self) -> Arc<AuthStore> {
        self.node.view().auth().get()
    }

    async fn hash(&self, password: String) -> Result<Bytes, EtcdError> {
        self.node.guard().passwords().hash(password.into()).await
    }
}

#[tonic::async_trait]
impl Auth for AuthService {
    async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> Answer<pb::AuthEnableResponse> {
        let change = |_| Change::Enable(new_token_key());
        let header = self.change(request, change).await?;
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Answer<pb::AuthDisableResponse> {
        let change = |_| Change::Disable(Disable {});
        let header = self.change(request, change).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Answer<pb::AuthStatusResponse> {
        self.node.check_leader(request.metadata())?;
        // As in etcd, this needs no user, but a bad token is an error.
        let (who, _) = Credentials::split(request);
        self.node.authorize(&who, |_| Ok(())).await?;
        self.node.catch_up().await?;
        let store = self.store();
        Ok(Response::new(pb::AuthStatusResponse {
            header: Some(self.header()),
            enabled: store.enabled,
            auth_revision: store.revision,
        }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        let guard = self.node.guard();
        // Another node may just have acknowledged that auth is on.
        if self.node.forwards() && !self.store().enabled {
            self.node.barrier().await?;
        }
        // While auth is off, answer at once in any role, so that clients with a password go on.
        guard.await_enforced().await?.ok_or(AuthError::NotEnabled)?;
        self.node.catch_up().await?;
        self.node.ensure_token_key().await?;
        let store = guard.enforced()?.ok_or(AuthError::NotEnabled)?;
        let (who, pb::AuthenticateRequest { name, password }) = Credentials::split(request);
        let logged_in = guard.log_in(store, name.clone(), &password).await;
        if let Err(error) = &logged_in
            && let Some(trace) = Call::trace_of(who.extensions())
        {
            trace.log_failed_login(&name, error);
        }
        let token = logged_in?;
        let header = Some(self.header());
        Ok(Response::new(pb::AuthenticateResponse { header, token }))
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Answer<pb::AuthUserAddResponse> {
        let (caller, request) = self.admit_admin(request).await?;
        let mut user = AddUser {
            name: request.name,
            password_hash: Bytes::new(),
            no_password: request.options.is_some_and(|options| options.no_password),
        };
        if !user.no_password {
            user.password_hash = self.hash(request.password).await?;
        }
        let header = self.log(Change::AddUser(user), caller).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Answer<pb::AuthUserGetResponse> {
        let admitted = self.admit(request, |access, get| access.get_user(&get.name));
        let (_, request) = admitted.await?;
        let store = self.store();
        let user = store.users.get(&request.name);
        Ok(Response::new(pb::AuthUserGetResponse {
            header: Some(self.header()),
            roles: user.ok_or(AuthError::UserNotFound)?.record.roles.clone(),
        }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Answer<pb::AuthUserListResponse> {
        self.admit_admin(request).await?;
        Ok(Response::new(pb::AuthUserListResponse {
            header: Some(self.header()),
            users: self.store().users.keys().cloned().collect(),
        }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Answer<pb::AuthUserDeleteResponse> {
        let changed = self.change(request, |message| Change::DeleteUser(message.name));
        let header = changed.await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Answer<pb::AuthUserChangePasswordResponse> {
        let (caller, request) = self.admit_admin(request).await?;
        let password_hash = if request.password.is_empty() {
            let hash = STANDARD.decode(request.hashed_password);
            hash.map_err(|_| AuthError::NoPasswordUser)?.into()
        } else {
            self.hash(request.password).await?
        };
        let change = Change::SetPassword(SetPassword {
            name: request.name,
            password_hash,
        });
        let header = self.log(change, caller).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Answer<pb::AuthUserGrantRoleResponse> {
        let header = self.change(request, Change::GrantRole).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Answer<pb::AuthUserRevokeRoleResponse> {
        let header = self.change(request, Change::RevokeRole).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Answer<pb::AuthRoleAddResponse> {
        let header = self
            .change(request, |message| Change::AddRole(message.name))
            .await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Answer<pb::AuthRoleGetResponse> {
        let admitted = self.admit(request, |access, get| access.get_role(&get.role));
        let (_, request) = admitted.await?;
        let store = self.store();
        let role = store.roles.get(&request.role);
        let role = role.ok_or(AuthError::RoleNotFound)?;
        let perm = if request.role == ROOT {
            vec![Permission {
                perm_type: Type::Readwrite.into(),
                key: Bytes::new(),
                range_end: Bytes::from_static(&[0]),
            }]
        } else {
            role.key_permission.clone()
        };
        let header = Some(self.header());
        Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Answer<pb::AuthRoleListResponse> {
        self.admit_admin(request).await?;
        Ok(Response::new(pb::AuthRoleListResponse {
            header: Some(self.header()),
            roles: self.store().roles.keys().cloned().collect(),
        }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Answer<pb::AuthRoleDeleteResponse> {
        let changed = self.change(request, |message| Change::DeleteRole(message.role));
        let header = changed.await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Answer<pb::AuthRoleGrantPermissionResponse> {
        let header = self.change(request, Change::GrantPermission).await?;
        let response = pb::AuthRoleGrantPermissionResponse { header };
        Ok(Response::new(response))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Answer<pb::AuthRoleRevokePermissionResponse> {
        let header = self.change(request, Change::RevokePermission).await?;
        let response = pb::AuthRoleRevokePermissionResponse { header };
        Ok(Response::new(response))
    }
}

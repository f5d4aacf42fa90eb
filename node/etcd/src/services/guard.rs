//! Identifies the user of a request and checks its permissions. Writes are checked again when they
//! are applied, and reads after their data is read, so a revocation takes effect at once.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use standby_interface::DeclaredUsers;
use tokio::time::{Instant, sleep};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Extensions, Request};

use crate::auth::{Access, AuthOptions, AuthStore, Passwords, Permission, Tokens};
use crate::call::Call;
use crate::command::Caller;
use crate::error::{AuthError, EtcdError};
use crate::limits::{AUTH_READY_POLL_MS, AUTH_READY_WAIT_MS};
use crate::server::Peer;
use crate::state::ReadView;

/// A request extension that marks the node's own health checks. A client cannot set extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HealthCheck;

/// What a request offers as proof of its user.
pub(super) struct Credentials {
    metadata: MetadataMap,
    extensions: Extensions,
}

impl Credentials {
    /// Separates a request's credentials from its message.
    pub fn split<T>(request: Request<T>) -> (Self, T) {
        let (metadata, extensions, message) = request.into_parts();
        let credentials = Self {
            metadata,
            extensions,
        };
        (credentials, message)
    }

    /// The request's metadata.
    pub fn metadata(&self) -> &MetadataMap {
        &self.metadata
    }

    /// The request's extensions.
    pub(crate) const fn extensions(&self) -> &http::Extensions {
        &self.extensions
    }

    /// A request with these credentials and no other metadata.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        for name in ["token", "authorization"] {
            if let Some(value) = self.metadata.get(name) {
                request.metadata_mut().insert(name, value.clone());
            }
        }
        if let Some(peer) = self.extensions.get::<Peer>() {
            request.extensions_mut().insert(peer.clone());
        }
        request
    }

    /// The request's token, without a `Bearer` prefix.
    pub fn token(&self) -> Option<&[u8]> {
        let metadata = &self.metadata;
        let token = metadata.get("token");
        let token = token.or_else(|| metadata.get("authorization"))?.as_bytes();
        Some(token.strip_prefix(b"Bearer ").unwrap_or(token))
    }
}

/// A node's means of identifying users.
pub struct Guard {
    view: ReadView,
    tokens: Arc<Tokens>,
    passwords: Passwords,
    root_password_file: Option<PathBuf>,
    declared_users: DeclaredUsers,
}

/// The rule for administrative calls. A method cannot be passed as a rule, because of its lifetime.
pub(super) fn root_role(access: Access<'_>) -> Result<(), AuthError> {
    access.admin()
}

/// The rule for calls that every user may make.
pub(super) fn any_user(access: Access<'_>) -> Result<(), AuthError> {
    access.existing_user()
}

/// The rule for a compaction that is only acknowledged.
pub(super) fn api_server(access: Access<'_>) -> Result<(), AuthError> {
    access.api_server()
}

/// The user of a watch stream. The stream continues after its token expires, but not after the
/// user's password changes.
pub(super) struct Watcher {
    caller: Caller,
    /// `None` if a certificate names the user.
    password_hash: Option<Bytes>,
}

impl Watcher {
    fn of(access: Access<'_>, who: &Credentials) -> Option<Self> {
        let name = &access.caller?.user;
        let has_token = who.token().is_some();
        let user = access.store.users.get(name).filter(|_| has_token);
        Some(Self {
            caller: Caller::named(name),
            password_hash: user.map(|user| user.record.password.clone()),
        })
    }

    fn has_current_password(&self, store: &AuthStore) -> bool {
        self.password_hash.as_ref().is_none_or(|hash| {
            let user = store.users.get(&self.caller.user);
            user.is_some_and(|user| user.record.password == *hash)
        })
    }
}

fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl Guard {
    pub(super) fn new(view: ReadView, options: &AuthOptions, cluster_id: u64) -> Self {
        Self {
            view,
            tokens: Arc::new(options.tokens(cluster_id)),
            passwords: options.passwords(),
            root_password_file: options.root_password_file.clone(),
            declared_users: options.declared_users.clone(),
        }
    }

    pub(super) fn passwords(&self) -> &Passwords {
        &self.passwords
    }

    pub(super) fn root_password_file(&self) -> Option<&Path> {
        self.root_password_file.as_deref()
    }

    pub(super) fn declared_users(&self) -> &DeclaredUsers {
        &self.declared_users
    }

    /// Who `peer` is in the JSON gateway. In etcd a certificate names no user there, because any site
    /// can make a browser that holds one send requests. A declared user has no other proof, so its
    /// certificate counts unless a browser presents it.
    pub(crate) fn in_gateway(&self, peer: &Peer, is_browser: bool) -> Peer {
        let name = peer.common_name().filter(|_| !is_browser);
        if name.is_some_and(|name| self.view.auth().get().is_declared(name)) {
            peer.clone()
        } else {
            peer.anonymous()
        }
    }

    /// The auth state; `None` while auth is off and may be.
    pub(super) fn enforced(&self) -> Result<Option<Arc<AuthStore>>, AuthError> {
        let published = self.view.auth();
        let store = published.is_enabled().then(|| published.get());
        match store.filter(|store| store.enabled) {
            None if self.root_password_file.is_some() => Err(AuthError::NotReady),
            store => Ok(store),
        }
    }

    /// Waits briefly for the primary to enable auth, if it has to.
    pub(super) async fn await_enforced(&self) -> Result<Option<Arc<AuthStore>>, AuthError> {
        let deadline = Instant::now() + Duration::from_millis(AUTH_READY_WAIT_MS);
        loop {
            match self.enforced() {
                Err(_) if Instant::now() < deadline => {}
                enforced => return enforced,
            }
            sleep(Duration::from_millis(AUTH_READY_POLL_MS)).await;
        }
    }

    fn identify(&self, store: &AuthStore, who: &Credentials) -> Result<Option<Caller>, AuthError> {
        if let Some(token) = who.token() {
            return self.tokens.identify(store, token, unix_time()).map(Some);
        }
        let peer = who.extensions.get::<Peer>();
        Ok(peer.and_then(Peer::common_name).map(Caller::named))
    }

    /// Refuses a declared user's certificate unless its declaration is in effect. Every request, event
    /// and open connection is subject to this rule, whatever other proof it has.
    pub(crate) fn admit(&self, peer: &Peer) -> Result<(), AuthError> {
        if !peer.is_declared() {
            return Ok(());
        }
        self.admit_in(self.enforced()?.as_deref(), peer)
    }

    fn admit_in(&self, store: Option<&AuthStore>, peer: &Peer) -> Result<(), AuthError> {
        let Some(declaration) = peer.declaration() else {
            return Ok(());
        };
        // Without auth there are no permissions, and this certificate must not open all keys.
        let store = store.ok_or(AuthError::NotReady)?;
        let Some(user) = &declaration.user else {
            return Ok(());
        };
        let is_valid = |credential| {
            let pushed = self.declared_users.credentials().borrow();
            store.admits(pushed.as_ref().map(|all| &all.record), user, credential)
        };
        let is_admitted =
            store.has_declared_role(user) && declaration.credential.is_none_or(is_valid);
        is_admitted.ok_or(AuthError::PermissionDenied)
    }

    /// Resolves after a change of users or credentials that leaves `peer` refused. Its connection is
    /// then closed, which ends even the streams that have nothing to deliver. A connection that was
    /// refused from the start stays open until then, so that its client learns why.
    pub(crate) fn withdrawal_of(&self, peer: &Peer) -> impl Future<Output = ()> {
        let mut pushes = self.declared_users.credentials().subscribe();
        let mut stores = self.view.auth().changes();
        async move {
            loop {
                tokio::select! {
                    Ok(()) = pushes.changed() => {}
                    Ok(()) = stores.changed() => {}
                }
                if self.admit(peer).is_err() {
                    let user = peer.common_name();
                    tracing::debug!(user, "closing a connection whose certificate is withdrawn");
                    return;
                }
            }
        }
    }

    /// Like [`Self::enforced`], if the request's certificate is admitted in that state.
    fn enforced_for(&self, who: &Credentials) -> Result<Option<Arc<AuthStore>>, AuthError> {
        let store = self.enforced()?;
        if let Some(peer) = who.extensions.get() {
            self.admit_in(store.as_deref(), peer)?;
        }
        Ok(store)
    }

    /// Applies `rule` to the request's user, and returns that user if auth is on.
    pub(super) fn check(
        &self,
        who: &Credentials,
        rule: impl FnOnce(Access<'_>) -> Result<(), AuthError>,
    ) -> Result<Option<Caller>, AuthError> {
        let store = match self.enforced_for(who) {
            Ok(None) => return Ok(None),
            _ if who.extensions.get::<HealthCheck>().is_some() => return Ok(None),
            Ok(Some(store)) => store,
            Err(error) => return Err(error),
        };
        let caller = self.identify(&store, who)?;
        if let Some(caller) = &caller
            && let Some(call) = who.extensions.get::<Call>()
            && let Some(trace) = call.trace()
        {
            trace.note_user(&caller.user);
            // Another node forwards the requests of all users on one connection.
            if !who.extensions.get::<Peer>().is_some_and(Peer::is_node) {
                call.connection().identify(&store, &caller.user);
            }
        }
        rule(Access {
            store: &store,
            caller: caller.as_ref(),
        })?;
        Ok(caller)
    }

    /// Checks a new watch, and returns its user if auth is on.
    pub(super) fn check_watch(
        &self,
        who: &Credentials,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<Option<Watcher>, AuthError> {
        let mut watcher = None;
        let checked = self.check(who, |access| {
            watcher = Watcher::of(access, who);
            access.range(Permission::Read, key, range_end)
        });
        // A refusal is normally logged when its call ends, but this one does not end the stream.
        if checked.is_err()
            && let Some(trace) = Call::trace_of(&who.extensions)
        {
            trace.log_refusal("Watch");
        }
        checked.map(|_| watcher)
    }

    /// Whether a watch stream may still receive events for `keys`. `watcher` is the stream's user.
    /// It is filled in here if the stream began before auth was enabled.
    pub(super) fn may_deliver<'a>(
        &self,
        who: &Credentials,
        watcher: &mut Option<Watcher>,
        mut keys: impl Iterator<Item = &'a [u8]>,
    ) -> bool {
        let store = match self.enforced_for(who) {
            Ok(Some(store)) => store,
            Ok(None) => return true,
            // The refusal of a new watch has no keys, and must reach the client.
            Err(_) => return keys.next().is_none(),
        };
        if watcher.is_none() {
            let caller = self.identify(&store, who).ok().flatten();
            let access = Access {
                store: &store,
                caller: caller.as_ref(),
            };
            *watcher = Watcher::of(access, who);
        }
        let current = watcher
            .as_ref()
            .filter(|watcher| watcher.has_current_password(&store));
        let access = Access {
            store: &store,
            caller: current.map(|watcher| &watcher.caller),
        };
        keys.all(|key| access.range(Permission::Read, key, &[]).is_ok())
    }

    /// A new simple token in place of one that is valid on this node. It is signed with this node's
    /// copy of the password hash, so a primary that knows a later password refuses it.
    pub(super) fn renew_token(&self, who: &Credentials) -> Option<AsciiMetadataValue> {
        let store = self.enforced().ok()??;
        let token = who.token().filter(|_| self.tokens.are_simple())?;
        let caller = self.tokens.identify(&store, token, unix_time()).ok()?;
        let token = self.tokens.issue(&store, &caller.user, unix_time()).ok()?;
        token.parse().ok()
    }

    /// Verifies a password and issues a token.
    pub(super) async fn log_in(
        &self,
        store: Arc<AuthStore>,
        name: String,
        password: &str,
    ) -> Result<String, EtcdError> {
        let user = store.users.get(&name).ok_or(AuthError::Failed)?;
        if user.has_no_password() {
            return Err(AuthError::NoPasswordUser.into());
        }
        let hash = user.record.password.clone();
        let tokens = Arc::clone(&self.tokens);
        let issue = move || tokens.issue(&store, &name, unix_time());
        let token = self.passwords.verify_then(password.as_bytes(), hash, issue);
        Ok(token.await?.ok_or(AuthError::Failed)??)
    }
}

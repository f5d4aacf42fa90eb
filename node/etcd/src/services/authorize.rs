//! Checks a request's permissions against current state. A node that may be behind catches up
//! before it refuses a request.

use tonic::Request;

use super::guard::{Credentials, root_role};
use super::node::Node;
use crate::auth::Access;
use crate::command::Caller;
use crate::error::{AuthError, EtcdError};
use crate::server::Peer;

impl Node {
    /// On the primary and on the HA port, waits until every acknowledged change is applied.
    pub(super) async fn catch_up(&self) -> Result<(), EtcdError> {
        if self.check_reaches_primary().is_err() {
            return Ok(());
        }
        self.barrier().await
    }

    /// Like [`Guard::admit`](super::guard::Guard::admit), but refuses only on current state.
    pub(crate) async fn admit_certificate(&self, peer: &Peer) -> Result<(), EtcdError> {
        self.guard().await_enforced().await?;
        self.catch_up().await?;
        Ok(self.guard().admit(peer)?)
    }

    /// Like [`Guard::check`](super::guard::Guard::check), but refuses only on current state: a new primary may not have applied
    /// the last grant yet.
    pub(super) async fn authorize(
        &self,
        who: &Credentials,
        rule: impl Fn(Access<'_>) -> Result<(), AuthError>,
    ) -> Result<Option<Caller>, EtcdError> {
        if let Ok(caller) = self.guard().check(who, &rule) {
            return Ok(caller);
        }
        // Boxed, so that the futures of permitted requests stay small.
        Box::pin(async {
            self.guard().await_enforced().await?;
            self.catch_up().await
        })
        .await?;
        Ok(self.guard().check(who, &rule)?)
    }

    /// Like [`Self::authorize`], for a write. A log entry names only the user, so applying it
    /// cannot check the token. A follower therefore catches up first, in case the primary has
    /// already replaced the password behind the token.
    pub(super) async fn authorize_write(
        &self,
        who: &Credentials,
        rule: impl Fn(Access<'_>) -> Result<(), AuthError>,
    ) -> Result<Option<Caller>, EtcdError> {
        let caller = self.authorize(who, &rule).await?;
        if caller.is_none() || who.token().is_none() || self.role().role.is_primary() {
            return Ok(caller);
        }
        Box::pin(self.catch_up()).await?;
        Ok(self.guard().check(who, &rule)?)
    }

    /// Returns the request's message if auth is off or its user has the root role.
    pub(super) async fn require_admin<T>(&self, request: Request<T>) -> Result<T, EtcdError> {
        let (who, message) = Credentials::split(request);
        self.authorize(&who, root_role).await?;
        Ok(message)
    }

    /// Returns the request's user and message if auth is off or it has any identity. As in etcd, that
    /// need not be a user, so that health checks work with any trusted certificate.
    pub(super) async fn require_user<T>(
        &self,
        request: Request<T>,
    ) -> Result<(Option<Caller>, T), EtcdError> {
        let (who, message) = Credentials::split(request);
        #[expect(
            clippy::redundant_closure_for_method_calls,
            reason = "the method's path fixes a lifetime"
        )]
        let caller = self.authorize(&who, |access| access.identified()).await?;
        Ok((caller, message))
    }
}

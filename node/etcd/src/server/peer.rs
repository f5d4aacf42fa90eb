//! Who sent a request, according to the client's certificate. A forwarded request keeps the identity
//! of its client, and never gets that of the forwarding node.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue, Request};
use standby_core::credentials::Credential;
use standby_interface::ClientIdentity;

/// The client's common name in base64, on a forwarded request. Trusted only from a node.
const FORWARDED_NAME: HeaderName = HeaderName::from_static("standby-client-cn");
/// Present on a forwarded request whose client has a declared user's certificate.
const FORWARDED_DECLARED: HeaderName = HeaderName::from_static("standby-client-declared");

/// The extension of a request whose connection has a verified client certificate. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    common_name: Option<Arc<str>>,
    is_node: bool,
    declaration: Option<Declaration>,
}

/// What the certificate of a declared user claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Declaration {
    /// `None` on a forwarded request that names no user.
    pub user: Option<Arc<str>>,
    /// `None` on a forwarded request, because the client's own node has checked it.
    pub credential: Option<Credential>,
}

impl From<ClientIdentity> for Peer {
    fn from(identity: ClientIdentity) -> Self {
        let is_node = identity.is_node;
        let common_name = identity.common_name.filter(|_| !is_node);
        let common_name = common_name.map(Arc::<str>::from);
        Self {
            declaration: identity.credential.map(|credential| Declaration {
                user: Some(common_name.clone().unwrap_or_default()),
                credential: Some(credential),
            }),
            common_name,
            is_node,
        }
    }
}

impl Peer {
    /// The common name of the client's certificate, if it counts as a user name.
    #[must_use]
    pub fn common_name(&self) -> Option<&str> {
        self.common_name.as_deref()
    }

    /// Whether another node of the cluster forwarded the request.
    #[must_use]
    pub const fn is_node(&self) -> bool {
        self.is_node
    }

    /// Whether the client's certificate is a declared user's.
    #[must_use]
    pub const fn is_declared(&self) -> bool {
        self.declaration.is_some()
    }

    pub(crate) const fn declaration(&self) -> Option<&Declaration> {
        self.declaration.as_ref()
    }

    /// A client that names no user, and is restricted like this one.
    pub(crate) fn anonymous(&self) -> Self {
        Self {
            declaration: self.declaration.clone(),
            ..Self::default()
        }
    }

    /// Marks a request that arrived on this peer's connection.
    pub(super) fn attach<B>(&self, request: &mut Request<B>) {
        let mut peer = self.clone();
        if self.is_node {
            let name = request.headers().get(FORWARDED_NAME);
            let name = name.and_then(|name| STANDARD.decode(name).ok());
            let name = name.and_then(|name| String::from_utf8(name).ok());
            peer.common_name = name.map(Arc::from);
            let is_declared = request.headers().contains_key(FORWARDED_DECLARED);
            peer.declaration = is_declared.then(|| Declaration {
                user: peer.common_name.clone(),
                credential: None,
            });
        }
        request.extensions_mut().insert(peer);
    }

    /// Prepares a request for forwarding. Whatever the client put in the header is dropped.
    pub(crate) fn forward<B>(request: &mut Request<B>) {
        let peer = request.extensions().get::<Self>();
        let is_declared = peer.is_some_and(Self::is_declared);
        let name = peer.and_then(Self::common_name);
        let name = name.and_then(|name| HeaderValue::try_from(STANDARD.encode(name)).ok());
        match name {
            Some(name) => request.headers_mut().insert(FORWARDED_NAME, name),
            None => request.headers_mut().remove(FORWARDED_NAME),
        };
        if is_declared {
            let value = HeaderValue::from_static("true");
            request.headers_mut().insert(FORWARDED_DECLARED, value);
        }
    }
}

#[cfg(test)]
mod tests;

//! Issues and checks tokens.
//!
//! A simple token is signed with a replicated key, so every node accepts it and a login writes
//! nothing to the log. The signature covers the user's password hash: a new password, or deleting
//! the user, invalidates the token.
//!
//! Other sites and backups have the signing key too. So in a cluster, the token's nonce is a second
//! signature, made with a secret that never leaves the site. Releases before 0.4.0 treat that
//! signature as a random nonce.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::json;
use standby_interface::SiteSecrets;

use super::jwt::Jwt;
use super::store::AuthStore;
use crate::command::Caller;
use crate::error::AuthError;
use crate::limits::TOKENS_REMEMBERED_MAX;

/// The JWT claim that ties a token to a password. A partitioned replica still accepts the old
/// password, and the primary must not honor the tokens that it issues.
const PASSWORD_CLAIM: &str = "pwd";

/// The value of `--auth-token`.
#[derive(Clone, Default)]
pub(super) enum TokenKind {
    #[default]
    Simple,
    Jwt(Arc<Jwt>),
    /// Only certificates identify users.
    Off,
}

impl std::fmt::Debug for TokenKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Simple => "simple",
            Self::Jwt(_) => "jwt",
            Self::Off => "off",
        })
    }
}

/// A verified token.
struct Session {
    caller: Caller,
    /// Time since the Unix epoch.
    expires: Duration,
    /// The password hash and the signing key that it depends on, if any.
    password_hash: Option<Bytes>,
    token_key: Option<Bytes>,
    /// The site's secret that has signed it, if any.
    site_secret: Option<Bytes>,
}

impl Session {
    fn is_valid(&self, store: &AuthStore, now: Duration) -> bool {
        let user = || store.users.get(&self.caller.user);
        let is_current = |hash: &Bytes| user().is_some_and(|user| user.record.password == *hash);
        now < self.expires
            && self.password_hash.as_ref().is_none_or(is_current)
            && (self.token_key.as_ref()).is_none_or(|key| *key == store.token_key)
    }
}

/// One node's issuer and checker of tokens. Times are durations since the Unix epoch.
pub(crate) struct Tokens {
    kind: TokenKind,
    /// How long a simple token stays valid without use.
    ttl: Duration,
    /// A cluster restored from a backup has the same key, but must not issue tokens for its source.
    cluster_id: u64,
    site_secrets: SiteSecrets,
    /// By the token's SHA-256, so that a signature is verified once.
    sessions: Mutex<HashMap<[u8; 32], Session>>,
}

/// A random key for signing simple tokens.
pub(crate) fn new_token_key() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; 32]>())
}

impl Tokens {
    pub(super) fn new(
        kind: TokenKind,
        ttl: Duration,
        cluster_id: u64,
        site_secrets: SiteSecrets,
    ) -> Self {
        Self {
            kind,
            ttl,
            cluster_id,
            site_secrets,
            sessions: Mutex::default(),
        }
    }

    /// Whether use extends a token, which is not so for a JWT.
    pub fn are_simple(&self) -> bool {
        matches!(self.kind, TokenKind::Simple)
    }

    /// Issues a token for the user `name`, whose password has been verified.
    pub fn issue(&self, store: &AuthStore, name: &str, now: Duration) -> Result<String, AuthError> {
        let user = store.users.get(name).ok_or(AuthError::Failed)?;
        let hash = &user.record.password;
        match &self.kind {
            TokenKind::Off => Err(AuthError::Failed),
            TokenKind::Simple if store.token_key.is_empty() => Err(AuthError::NotReady),
            TokenKind::Simple => {
                let issued_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
                let issued = issued_ms.to_be_bytes();
                let nonce = match self.site_secrets.get().first() {
                    Some(secret) => site_signature(secret, issued, name),
                    None => rand::random(),
                };
                let body = [&issued[..], &nonce, name.as_bytes()].concat();
                let tag = hmac::sign(&signing_key(store), &self.message(hash, &body));
                let [body, tag] =
                    [&body[..], tag.as_ref()].map(|part| URL_SAFE_NO_PAD.encode(part));
                Ok(format!("{body}.{tag}"))
            }
            TokenKind::Jwt(jwt) => {
                let claims = json!({
                    "username": name,
                    "revision": store.revision,
                    "exp": now.saturating_add(jwt.ttl).as_secs(),
                    PASSWORD_CLAIM: fingerprint(hash),
                });
                jwt.sign(&claims).ok_or(AuthError::VerifyOnly)
            }
        }
    }

    /// Returns the user of `token`. As in etcd, using a simple token extends it on this node.
    pub fn identify(
        &self,
        store: &AuthStore,
        token: &[u8],
        now: Duration,
    ) -> Result<Caller, AuthError> {
        let mut id = [0; 32];
        id.copy_from_slice(digest(&SHA256, token).as_ref());
        let mut sessions = self.sessions.lock();
        if let Some(session) = sessions.get_mut(&id)
            && session.is_valid(store, now)
            && self.is_of_this_site(session)
        {
            return Ok(self.touch(session, now));
        }
        drop(sessions);
        let session = str::from_utf8(token)
            .ok()
            .and_then(|text| match &self.kind {
                TokenKind::Simple => self.verify_simple(store, text),
                TokenKind::Jwt(jwt) => verify_jwt(jwt, store, text, now),
                TokenKind::Off => None,
            });
        let session =
            session.filter(|session| session.is_valid(store, now) && self.is_of_this_site(session));
        let mut session = session.ok_or(AuthError::InvalidToken)?;
        let caller = self.touch(&mut session, now);
        let mut sessions = self.sessions.lock();
        if sessions.len() >= TOKENS_REMEMBERED_MAX {
            evict(&mut sessions);
        }
        sessions.insert(id, session);
        Ok(caller)
    }

    /// Whether the secret that has signed a token is still accepted.
    fn is_of_this_site(&self, session: &Session) -> bool {
        let accepted = self.site_secrets.get();
        match &session.site_secret {
            Some(secret) => accepted.contains(secret),
            None => accepted.is_empty() || !self.are_simple(),
        }
    }

    fn touch(&self, session: &mut Session, now: Duration) -> Caller {
        if self.are_simple() {
            session.expires = now.saturating_add(self.ttl);
        }
        session.caller.clone()
    }

    fn message(&self, password_hash: &[u8], body: &[u8]) -> Vec<u8> {
        let hash = digest(&SHA256, password_hash);
        [&self.cluster_id.to_be_bytes()[..], hash.as_ref(), body].concat()
    }

    fn verify_simple(&self, store: &AuthStore, token: &str) -> Option<Session> {
        // Anyone could sign with an empty key.
        if store.token_key.is_empty() {
            return None;
        }
        let (body, tag) = token.split_once('.')?;
        let [body, tag] = [body, tag].map(|part| URL_SAFE_NO_PAD.decode(part).ok());
        let body = body?;
        let tag = tag?;
        let (&issued, rest) = body.split_first_chunk()?;
        let (&nonce, name) = rest.split_first_chunk()?;
        let name = str::from_utf8(name).ok()?;
        let hash = &store.users.get(name)?.record.password;
        hmac::verify(&signing_key(store), &self.message(hash, &body), &tag).ok()?;
        // Compared as one number, so that the time taken reveals no prefix.
        let has_signed = |secret: &&Bytes| {
            u64::from_be_bytes(site_signature(secret, issued, name)) == u64::from_be_bytes(nonce)
        };
        let site_secret = self.site_secrets.get().iter().find(has_signed).cloned();
        Some(Session {
            site_secret,
            caller: Caller::named(name),
            expires: Duration::from_millis(u64::from_be_bytes(issued)).saturating_add(self.ttl),
            password_hash: Some(hash.clone()),
            token_key: Some(store.token_key.clone()),
        })
    }
}

fn signing_key(store: &AuthStore) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &store.token_key)
}

/// 64 bits suffice, because each guess takes a request to a node.
fn site_signature(secret: &[u8], issued: [u8; 8], name: &str) -> [u8; 8] {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let tag = hmac::sign(&key, &[&issued, name.as_bytes()].concat());
    *tag.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// Identifies a password hash. It cannot be used to test guesses, because it hides the salt.
fn fingerprint(password_hash: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(&digest(&SHA256, password_hash).as_ref()[..12])
}

fn verify_jwt(jwt: &Jwt, store: &AuthStore, token: &str, now: Duration) -> Option<Session> {
    let claims = jwt.verify(token)?;
    let time = |name: &str, absent| match claims.get(name) {
        Some(seconds) => Duration::try_from_secs_f64(seconds.as_f64()?).ok(),
        None => Some(absent),
    };
    if now < time("nbf", Duration::ZERO)? {
        return None;
    }
    let name = claims.get("username")?.as_str()?;
    let mut password_hash = None;
    if let Some(claim) = claims.get(PASSWORD_CLAIM) {
        let hash = &store.users.get(name)?.record.password;
        password_hash = Some((*claim == fingerprint(hash)).then(|| hash.clone())?);
    }
    Some(Session {
        caller: Caller {
            user: name.to_owned(),
            token_revision: Some(claims.get("revision")?.as_u64()?),
        },
        expires: time("exp", Duration::MAX)?,
        password_hash,
        token_key: None,
        site_secret: None,
    })
}

/// Forgets the quarter of the sessions that expire first. A forgotten token is verified again.
fn evict(sessions: &mut HashMap<[u8; 32], Session>) {
    let mut expiries: Vec<_> = sessions.values().map(|session| session.expires).collect();
    let cutoff = *expiries.select_nth_unstable(sessions.len() / 4).1;
    sessions.retain(|_, session| session.expires > cutoff);
}

#[cfg(test)]
mod tests;

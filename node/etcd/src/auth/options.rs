//! The node's flags for authentication.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use standby_interface::{DeclaredUsers, SiteSecrets};

use super::jwt::Jwt;
use super::password::Passwords;
use super::tokens::{TokenKind, Tokens};
use crate::limits::{BCRYPT_COST, TOKEN_TTL_S};

/// The flags for authentication. Give every node of a cluster the same ones.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct AuthOptions {
    /// Token type, as in etcd: simple (the default), or
    /// jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m.
    #[arg(long, env = "STANDBY_AUTH_TOKEN", value_name = "TYPE", value_parser = token_kind)]
    auth_token: Option<TokenKind>,

    /// Seconds after which an unused simple token expires. Default: 300.
    #[arg(long, env = "STANDBY_AUTH_TOKEN_TTL", value_name = "SECONDS")]
    auth_token_ttl: Option<u64>,

    /// Cost of new password hashes, from 4 to 31. Default: 10.
    #[arg(long, env = "STANDBY_BCRYPT_COST", value_name = "COST",
          value_parser = clap::value_parser!(u32).range(4..=31))]
    pub bcrypt_cost: Option<u32>,

    /// Keep authentication enabled, with this file's content as the password of the user root. The
    /// node serves no client before that, and follows changes of the file.
    #[arg(long, env = "STANDBY_ROOT_PASSWORD_FILE", value_name = "FILE")]
    pub root_password_file: Option<PathBuf>,

    /// Ties simple tokens to the site. The node provides it.
    #[arg(skip)]
    pub site_secrets: SiteSecrets,

    /// The users that the operator declares. The node provides them.
    #[arg(skip)]
    pub declared_users: DeclaredUsers,
}

impl AuthOptions {
    pub(crate) fn tokens(&self, cluster_id: u64) -> Tokens {
        let ttl_s = self.auth_token_ttl.filter(|ttl_s| *ttl_s > 0);
        let ttl = Duration::from_secs(ttl_s.unwrap_or(TOKEN_TTL_S));
        let kind = self.auth_token.clone().unwrap_or_default();
        Tokens::new(kind, ttl, cluster_id, self.site_secrets.clone())
    }

    pub(crate) fn passwords(&self) -> Passwords {
        Passwords::new(self.bcrypt_cost.unwrap_or(BCRYPT_COST))
    }
}

pub(super) fn token_kind(text: &str) -> Result<TokenKind, String> {
    let mut parts = text.split(',');
    match (text, parts.next()) {
        ("", _) => Ok(TokenKind::Off),
        ("simple", _) => Ok(TokenKind::Simple),
        (_, Some("jwt")) => Ok(TokenKind::Jwt(Arc::new(Jwt::load(parts)?))),
        _ => Err("must be simple, or jwt followed by its options".to_owned()),
    }
}

//! Users, roles and permissions, and the passwords and tokens that identify a user. The rules are
//! etcd's. [`crate::services`] enforces them on requests, and [`crate::state`] again on log entries.

mod access;
mod change;
mod credentials;
mod declared;
mod jwt;
mod options;
mod password;
mod ranges;
mod store;
mod tokens;

pub(crate) use access::{Access, Permission};
pub use options::AuthOptions;
pub(crate) use password::{Passwords, read_password_file};
pub(crate) use store::CREDENTIAL_ROLE_PREFIX;
pub(crate) use store::{AuthStore, ENABLED_KEY, KEY_PREFIX, Published, ROOT, TOKEN_KEY};
pub(crate) use tokens::{Tokens, new_token_key};

#[cfg(test)]
pub(crate) mod tests;

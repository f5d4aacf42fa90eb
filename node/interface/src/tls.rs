//! Reads TLS files and verifies certificates, for the node, its interfaces and its commands.

pub mod certificate;
pub mod expiry;
mod lenient;
mod mismatch;
mod path;
mod pem;
mod provider;
mod remedy;
mod roots;
mod server;
mod signature;
mod trust;
mod verifier;

pub use mismatch::{Expected, TLS_HANDSHAKE, warn_of_mismatch};
pub use pem::{PemError, PemFile};
pub use provider::{ServerConfigs, client_builder, server_builder};
pub use remedy::{handshake_remedy, log_failed_handshake};
pub use roots::{Origin, Roots};
pub use server::ServerVerifier;
pub use trust::{Guarded, Trust};
pub use verifier::ClientVerifier;

//! Reads TLS files and verifies client certificates, for the node and for its interfaces.

pub mod certificate;
pub mod expiry;
mod lenient;
mod mismatch;
mod pem;
mod provider;
mod remedy;
mod roots;
mod trust;
mod verifier;
mod version_1;

pub use lenient::{LenientLeaf, readable};
pub use mismatch::{Expected, TLS_HANDSHAKE, warn_of_mismatch};
pub use pem::{PemError, PemFile};
pub use provider::{ServerConfigs, client_builder, server_builder};
pub use remedy::{handshake_remedy, log_failed_handshake};
pub use trust::{Guarded, Trust};
pub use verifier::{CONTROL_IDENTITIES, ClientVerifier, NODE_IDENTITY};

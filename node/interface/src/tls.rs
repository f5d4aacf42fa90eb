//! Reads TLS files and verifies client certificates, for the node and for its interfaces.

pub mod certificate;
mod pem;
mod provider;
mod remedy;
mod roots;
mod trust;
mod verifier;
mod version_1;

pub use pem::{PemError, PemFile};
pub use provider::provider;
pub use remedy::handshake_remedy;
pub use trust::{Guarded, Trust};
pub use verifier::{CONTROL_IDENTITIES, ClientVerifier, NODE_IDENTITY};

//! Reads TLS files and verifies client certificates, for the node and for its interfaces.

pub mod certificate;
mod pem;
mod verifier;

pub use pem::{PemError, PemFile};
pub use verifier::{ClientVerifier, NODE_IDENTITY};

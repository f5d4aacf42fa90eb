//! Tests that this build is compatible with the releases.

mod api_8fe2bd9;
mod features;
mod released;

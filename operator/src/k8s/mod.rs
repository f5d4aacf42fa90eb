//! Access to the Kubernetes API: clients, prioritized calls with timeouts, and watch caches.

pub mod cache;
pub mod call;
pub mod clients;
pub mod find;
mod hedge;
pub mod priority_limiter;
pub mod sanitize;

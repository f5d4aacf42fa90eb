//! Size limits, timeouts and configuration defaults of this crate, by subject.

mod auth;
mod client_port;
mod forwarding;
mod index;
mod leases;
mod maintenance;
mod memory;
mod quota;
mod requests;
mod responses;
mod state;
mod watch;

pub use auth::*;
pub use client_port::*;
pub use forwarding::*;
pub use index::*;
pub use leases::*;
pub use maintenance::*;
pub use memory::*;
pub use quota::*;
pub use requests::*;
pub use responses::*;
pub use state::*;
pub use watch::*;

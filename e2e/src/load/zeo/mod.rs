//! The ZEO side of the harness: unmodified Python clients that run a bank, the checker of their
//! history, and a Zope site.
//!
//! The clients run in a network namespace with the advised sysctls. Six tests block the clients, as a
//! stopped server process does; they continue on new clients and require the blocked ones to recover.

mod check;
mod counter;
mod history;
mod load;
mod plan;
mod process;
pub mod python;
pub mod zope;

pub use self::check::{Verdict, Violation, check};
pub use self::counter::Counter;
pub use self::history::{Commit, CommitOutcome, History, Ledger, Observation, State};
pub use self::load::{BankLoad, outcome};
pub use self::plan::{Role, ServerSync};

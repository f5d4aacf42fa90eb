//! Leader election, and what happens when this replica gains or loses leadership.

pub mod election;
pub mod isolation;
pub mod leadership;
pub mod term;

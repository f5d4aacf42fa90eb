//! Tests of the server with the real store and a log that the test controls.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod bad_input;
mod commits;
mod harness;
mod memory;
mod merges;
mod pack;
mod roles;
mod space;
mod transfer;
mod undo;

//! Tests of the watch core.

mod core;
mod harness;
mod property;

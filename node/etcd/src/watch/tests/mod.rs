//! Tests of the watch core.

mod core;
mod finish;
mod harness;
mod property;

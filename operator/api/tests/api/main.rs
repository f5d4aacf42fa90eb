//! The integration tests of `standby-api`. They share one binary, so that they are linked once.

mod cluster_rules;
mod crds;
mod spec;
mod view_rules;

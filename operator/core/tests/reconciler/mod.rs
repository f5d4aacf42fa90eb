//! Tests of whole reconcile passes, with a scripted driver.

mod background;
mod driver;
mod failover;
mod groups;
mod lanes;
mod level;
mod pod_specs;
mod refused;
mod slices;
mod slow_moves;
mod spec;
mod takeover;

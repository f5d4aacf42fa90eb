//! Tests of whole reconcile passes, on a fixed observation and with scripted API responses.

mod background;
mod driver;
mod failover;
mod groups;
mod lanes;
mod level;
mod pod_specs;
mod refused;
mod scratch;
mod slices;
mod slow_moves;
mod spec;
mod takeover;

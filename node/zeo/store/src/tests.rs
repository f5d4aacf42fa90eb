//! Tests of the whole store, against a model and with injected crashes.

mod damage;
mod external_blobs;
mod formats;
mod import;
mod model;
mod node;
mod on_disk;
mod pack;
mod property;
mod resync;
mod scrub;
mod transactions;

//! Planner tests: each builds an observation and checks the plan made for it.

mod data_loss;
mod disks;
mod first_view;
mod maintenance;
mod partition;
mod phases;
mod rolled_back;
mod safety;
mod switchover;
mod view_recovery;
mod volume_discard;

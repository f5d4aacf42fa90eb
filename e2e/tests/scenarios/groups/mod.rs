//! Replica groups and sites.

pub mod group_bad_resources;
pub mod group_home_lost;
pub mod group_partitioned;
pub mod group_puller_killed;
pub mod group_sample;
pub mod group_scale;
pub mod site_bad_input;
pub mod site_switchover;

//! The planner in the manner "an observation, and the plan for it". One file a subject.

mod consent;
mod cut_off;
mod disks;
mod first_view;
mod moves;
mod phases;
mod put_back;
mod recovery;
mod safety;
mod spare;
mod upkeep;

//! Tests of the whole system in the simulator. They run in one process, which is safe because each
//! run owns its state, including the choice of a mutant.

mod early_takeover;
mod forwarding;
mod groups;
mod mutants;
mod roles;
mod scripts;
mod seeds;

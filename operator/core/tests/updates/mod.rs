//! Single updates in chosen circumstances, and what they promise beyond the checks of the [walks](crate::walks).

#![allow(clippy::enum_glob_use, reason = "these modules are tables of variants")]

mod circumstances;
mod examples;
mod run;
mod second_faults;
mod unknown_specs;

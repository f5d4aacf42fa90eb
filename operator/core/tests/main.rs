//! Integration tests of the operator core, built as one binary to keep link time low.

mod backups;
mod balance;
mod chart;
mod docs;
mod fleet;
mod healthy;
mod layers;
mod planner;
mod readers;
mod reconciler;
mod recreation;
mod replay;
mod resources;
mod routes;
mod simulation;
mod sites;
mod status;
mod support;
mod tracker;
mod updates;
mod walks;

//! Plugin tests: output against snapshots, and API calls against an in-memory API server.

mod backups;
mod connect;
mod cutover;
mod diagnosis;
mod docs;
mod fixtures;
mod kubeconfig;
mod operator;
mod output;
mod report;
mod rewind;
mod scrubs;
mod server;
mod sites;
mod transfer;
mod verbs;

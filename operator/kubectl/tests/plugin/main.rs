//! Plugin tests: output against snapshots, and API calls against an in-memory API server.

mod access;
mod archives;
mod backups;
mod connect;
mod cutover;
mod diagnosis;
mod docs;
mod fixtures;
mod kubeconfig;
mod operator;
mod output;
mod ownership;
mod report;
mod restore;
mod rewind;
mod scrubs;
mod selftest;
mod server;
mod sidecar;
mod sites;
mod transfer;
mod verbs;

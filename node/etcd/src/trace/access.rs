//! Logs failed logins, refused requests and snapshots, each with its user and address.

use standby_diagnosis::text::escape;
use standby_interface::request_log::{self, Kind, TARGET};

use super::{Author, Trace};
use crate::error::EtcdError;

impl Trace {
    /// Logs a failed login. `name` is what the client sent, and need not be an existing user.
    pub(crate) fn log_failed_login(&self, name: &str, error: &EtcdError) {
        request_log::write(Kind::Login, || {
            let user = escape(name.as_bytes());
            let error = error.to_string();
            let address = self.author().address;
            move || tracing::warn!(target: TARGET, user, address, error, "failed login")
        });
    }

    /// Logs a request that lacks a permission or a valid token.
    pub(crate) fn log_refusal(&self, method: &'static str) {
        request_log::write(Kind::Refusal, || {
            let Author { address, user } = self.author();
            move || tracing::warn!(target: TARGET, method, user, address, "access refused")
        });
    }

    /// Logs that a client gets a copy of all data.
    pub(crate) fn log_snapshot(&self) {
        request_log::write(Kind::Auth, || {
            let Author { address, user } = self.author();
            move || tracing::info!(target: TARGET, user, address, "sending a snapshot")
        });
    }
}

//! The clients of a bank load and their settings.

use serde::Serialize;

use standby_workload::Target;

/// How many of the clients set `server-sync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerSync {
    /// All, as the manual advises. Every transaction then sends a packet, so TCP notices a silent
    /// server even while another thread waits for a reply.
    All,
    /// One writer and one reader keep ZEO's default, and so rely on the server to disconnect them.
    Some,
    /// None, which is ZEO's default.
    Off,
}

/// What a client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// Commits transfers on one thread and reads on another.
    Writer,
    /// Reads with `read_only`.
    ReadOnly,
    /// Reads with `read_only_fallback`.
    Fallback,
    /// Connects, reads and closes in a loop, so that its cache file is verified each time.
    Restarting,
}

impl Role {
    /// Every role.
    pub const ALL: [Self; 4] = [
        Self::Writer,
        Self::ReadOnly,
        Self::Fallback,
        Self::Restarting,
    ];
}

/// One `ClientStorage`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Client {
    /// Its name in the history.
    pub name: &'static str,
    /// What it does.
    pub role: Role,
    target: Target,
    persistent_cache: bool,
    server_sync: bool,
    /// Whether a writer pauses between commits.
    pub pauses: bool,
}

/// Three writers and a restarting client on `read_write`, and two readers on `read_only`.
pub(super) fn clients(read_write: &Target, read_only: &Target, sync: ServerSync) -> Vec<Client> {
    let all = sync == ServerSync::All;
    let some = sync != ServerSync::Off;
    [
        ("writer-1", Role::Writer, read_write, true, some),
        ("writer-2", Role::Writer, read_write, false, some),
        ("writer-3", Role::Writer, read_write, false, all),
        ("restarting", Role::Restarting, read_write, true, some),
        ("read-only", Role::ReadOnly, read_only, true, all),
        ("fallback", Role::Fallback, read_only, false, some),
    ]
    .map(
        |(name, role, target, persistent_cache, server_sync)| Client {
            name,
            role,
            target: target.clone(),
            persistent_cache,
            server_sync,
            pauses: true,
        },
    )
    .into()
}

//! What the harness needs to know about each client protocol.

/// The protocol that a cluster under test serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, serde::Deserialize)]
pub enum Interface {
    /// etcd v3.
    #[default]
    Etcd,
    /// ZEO, for ZODB applications.
    Zeo,
}

impl Interface {
    /// The port on which the primary accepts writes.
    pub fn read_write_port(self) -> u16 {
        match self {
            Self::Etcd => 2379,
            Self::Zeo => 8100,
        }
    }

    /// The port on which every node serves reads.
    pub fn read_only_port(self) -> u16 {
        match self {
            Self::Etcd => 2379,
            Self::Zeo => 8101,
        }
    }

    /// The endpoint of a [`standby_workload::Target`].
    pub fn url(self, host: &str, port: u16) -> String {
        match self {
            Self::Etcd => format!("https://{host}:{port}"),
            Self::Zeo => format!("zeo://{host}:{port}"),
        }
    }

    /// Selects this interface in a manifest that names none.
    pub fn select_in(self, manifest: &str) -> String {
        match self {
            Self::Etcd => manifest.to_owned(),
            Self::Zeo => manifest.replacen("\nspec:\n", "\nspec:\n  interface: Zeo\n", 1),
        }
    }
}

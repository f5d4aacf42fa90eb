//! The commands for a ZEO database: `import`, `export`, `check`, `pack` and `end-import`.
//! `import` also takes a snapshot of etcd.

mod etcd;
mod local;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use standby_zeo_protocol::Encoding;
use standby_zeo_protocol::datafs::FileError;
use standby_zeo_transfer::client::Tls;
use standby_zeo_transfer::{
    CheckOptions, Client, ClientOptions, Export, ExportOptions, Import, ImportOptions, PackOptions,
    TransferError, check, end_import, interruptible, pack,
};

use etcd::SnapshotOptions;
use local::LocalNode;

/// A command for a database.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Copy a Data.fs and its blobs into an empty ZEO database, or a snapshot of etcd into an empty
    /// data directory. Transaction IDs are kept.
    ///
    /// FILE may also be the client URLs of a running etcd or kine, separated by commas.
    ///
    /// The whole file is checked before any of it is imported. For a Data.fs, run the same command
    /// again to resume an interrupted import, or to add transactions that were appended since.
    /// Commits and packs are refused until the import has ended with a comparison against the file.
    Import {
        /// The source.
        #[command(flatten)]
        files: ImportOptions,
        /// The target.
        #[command(flatten)]
        database: Database,
        /// How a snapshot of etcd is imported.
        #[command(flatten)]
        snapshot: SnapshotOptions,
    },
    /// Copy a ZEO database into a new Data.fs and blob directory, or append to existing ones.
    ///
    /// The copy ends with the transaction that was the last when the export began.
    Export {
        /// The target.
        #[command(flatten)]
        files: ExportOptions,
        /// The source.
        #[command(flatten)]
        database: Database,
    },
    /// Check that every object and blob that a ZEO database's root reaches can be loaded.
    ///
    /// The exit code is 1 if any cannot. Clients may go on committing meanwhile.
    Check {
        /// How to check.
        #[command(flatten)]
        options: CheckOptions,
        /// What to check.
        #[command(flatten)]
        database: Database,
    },
    /// Remove a ZEO database's unreachable objects and old revisions.
    Pack {
        /// How to pack.
        #[command(flatten)]
        options: PackOptions,
        /// What to pack.
        #[command(flatten)]
        database: Database,
    },
    /// Let a ZEO database accept commits and packs again after an import that will not be completed.
    ///
    /// The imported transactions stay. `check` shows whether they form a whole database.
    EndImport {
        /// The import's target.
        #[command(flatten)]
        database: Database,
    },
}

/// A stopped standalone node's directory, or a running server.
#[derive(Debug, Args)]
#[command(next_help_heading = "Database")]
pub struct Database {
    /// Data directory of a standalone node that is not running.
    #[arg(long, value_name = "DIR", required_unless_present = "server")]
    data_dir: Option<PathBuf>,

    /// The node's --zeo-blob-dir, if it is run with one.
    #[arg(long, value_name = "DIR", conflicts_with = "server")]
    zeo_blob_dir: Option<PathBuf>,

    /// The node's --name, if it is run with one.
    #[arg(long, conflicts_with = "server")]
    name: Option<String>,

    /// Address of a running server, or the path of its Unix socket. Of several addresses, separated
    /// by commas, the first that accepts the connection is used.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "data_dir")]
    server: Option<String>,

    /// The storage's name on the server.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "1",
        conflicts_with = "data_dir"
    )]
    zeo_storage: String,

    /// PEM file with the CA of the server's certificate, which enables TLS.
    #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
    tls_ca: Option<PathBuf>,

    /// PEM file with the client's certificate.
    #[arg(long, value_name = "FILE", requires = "tls_ca")]
    tls_cert: Option<PathBuf>,

    /// PEM file with the client's key. Default: the certificate's file.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,

    /// The name in the server's certificate. Default: the host of --server.
    #[arg(long, value_name = "NAME", requires = "tls_ca")]
    tls_server_name: Option<String>,
}

impl Command {
    /// Runs the command and prints its outcome.
    pub fn run(&self) -> ExitCode {
        let result = match self {
            Self::Import {
                files,
                database,
                snapshot,
            } if snapshot.selects(&files.file) => match snapshot.restore(files, database) {
                Ok(restore) => return restore.run(),
                Err(error) => Err(error),
            },
            _ => self.transfer(),
        };
        super::exit_code(result.map(super::print))
    }

    fn transfer(&self) -> anyhow::Result<String> {
        match self {
            Self::Import {
                files, database, ..
            } => {
                let options = database.client_options(false)?;
                let import = Import::check(files).map_err(|error| match error {
                    TransferError::File {
                        cause: FileError::Magic,
                        ..
                    } => {
                        anyhow::anyhow!("{error}; nor is it a snapshot of etcd")
                    }
                    other => other.into(),
                })?;
                let summary =
                    database.session(&options, async |client| match &database.server {
                        Some(servers) => {
                            let connect = async || database.connect(servers, &options).await;
                            import.run_reconnecting(client, connect).await
                        }
                        None => import.run(client).await,
                    })?;
                Ok(format!("imported {summary}"))
            }
            Self::Export { files, database } => {
                let options = database.existing(true)?;
                let export = Export::prepare(files)?;
                let summary =
                    database.session(&options, async |client| export.run(client).await)?;
                Ok(format!("exported {summary}"))
            }
            Self::Check { options, database } => {
                let work = async |client: &mut Client| check(client, options).await;
                let report = database.session(&database.existing(true)?, work)?;
                anyhow::ensure!(report.is_ok(), "{report}");
                Ok(report.to_string())
            }
            Self::Pack { options, database } => {
                anyhow::ensure!(
                    database.server.is_some() || options.dry_run,
                    "a pack needs --server, because only the running node knows its --zeo-pack-gc \
                     and --zeo-pack-keep-days; --data-dir works with --dry-run"
                );
                let work = async |client: &mut Client| pack(client, options).await;
                Ok(database
                    .session(&database.existing(true)?, work)?
                    .to_string())
            }
            Self::EndImport { database } => {
                let ended = database.session(&database.existing(false)?, end_import)?;
                let outcome = if ended {
                    "ended the import; commits and packs are accepted again"
                } else {
                    "no import was in progress"
                };
                Ok(outcome.to_owned())
            }
        }
    }
}

impl Database {
    /// The options for a client of a database that must exist.
    fn existing(&self, read_only: bool) -> anyhow::Result<ClientOptions> {
        self.data_dir
            .as_deref()
            .map_or(Ok(()), local::check_exists)?;
        self.client_options(read_only)
    }

    fn client_options(&self, read_only: bool) -> anyhow::Result<ClientOptions> {
        Ok(ClientOptions {
            storage: self.zeo_storage.clone(),
            read_only,
            tls: self.tls_ca.as_deref().map(|ca| self.tls(ca)).transpose()?,
            // Every server accepts it, and msgpack would change the types in extensions.
            encoding: Some(Encoding::Pickle),
            ..ClientOptions::default()
        })
    }

    fn tls(&self, ca: &Path) -> anyhow::Result<Tls> {
        let read = |path: &Path| {
            std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
        };
        let certificate = self.tls_cert.as_deref().map(read).transpose()?;
        let key = self.tls_key.as_deref().map(read).transpose()?;
        let identity = certificate
            .as_deref()
            .map(|chain| (chain, key.as_deref().unwrap_or(chain)));
        Ok(Tls::from_pem(
            &read(ca)?,
            identity,
            self.tls_server_name.as_deref().unwrap_or("localhost"),
        )?)
    }

    /// Connects to the first of `servers` that accepts. On a read-write port, only the primary accepts.
    async fn connect(&self, servers: &str, options: &ClientOptions) -> anyhow::Result<Client> {
        // The path of a Unix socket may contain commas.
        let is_path = servers.contains('/');
        let mut failures = Vec::new();
        for address in servers.split(|char| char == ',' && !is_path) {
            let mut options = options.clone();
            if let Some(tls) = &mut options.tls
                && self.tls_server_name.is_none()
                && let Some((host, _)) = address.rsplit_once(':')
            {
                let name = host.trim_matches(['[', ']']).to_owned().try_into();
                tls.server_name = name.with_context(|| format!("--server {address}"))?;
            }
            match Client::connect(address, &options).await {
                Ok(client) => return Ok(client),
                // With only one address, its error needs no list around it.
                Err(error) if address == servers => return Err(error.into()),
                Err(error) => failures.push(format!("{address}: {error}")),
            }
        }
        anyhow::bail!("no server accepts the connection: {}", failures.join("; "))
    }

    /// Runs `work` with a client of the database.
    fn session<T>(
        &self,
        options: &ClientOptions,
        work: impl AsyncFnOnce(&mut Client) -> Result<T, TransferError>,
    ) -> anyhow::Result<T> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let mut node = None;
        let result = runtime.block_on(interruptible(async {
            let mut client = match &self.server {
                Some(servers) => self.connect(servers, options).await?,
                None => {
                    node.insert(LocalNode::start(self)?)
                        .connect(options)
                        .await?
                }
            };
            anyhow::Ok(work(&mut client).await?)
        }));
        // If the node failed, its error is the cause of the client's.
        node.map_or(Ok(()), LocalNode::stop).and(result)
    }
}

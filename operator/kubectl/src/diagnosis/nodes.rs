//! Reaches a cluster's nodes through port forwards, on a port that they serve in any role.

use serde::de::DeserializeOwned;
use standby_api::{Interface, StandbyCluster};
use standby_diagnosis::Grouping;
use standby_diagnosis::client::{self, Login, fetch};
use standby_diagnosis::endpoint::{Progress, Query, TOP, USAGE};
use standby_diagnosis::limits::DEPTH_DEFAULT;
use standby_diagnosis::top::Report;
use standby_diagnosis::usage::Usage;
use standby_zeo_transfer as zeo;

use crate::cli::Diagnosis;
use crate::client::ApiClient;
use crate::connect::login;
use crate::error::{Error, Result};
use crate::text::one_line;
use crate::transfer::{Target, open};

pub(super) struct Nodes<'a> {
    api: &'a ApiClient,
    cluster: &'a StandbyCluster,
    pub query: Query,
    login: Option<Login>,
    is_quiet: bool,
}

impl<'a> Nodes<'a> {
    pub async fn new(
        api: &'a ApiClient,
        cluster: &'a StandbyCluster,
        args: &Diagnosis,
    ) -> Result<Self> {
        let is_zeo = cluster.spec.interface == Interface::Zeo;
        if is_zeo && (args.depth.is_some() || args.password_file.is_some()) {
            let problem = "--depth, --user and --password-file apply only to interface: Etcd";
            return Err(Error::Usage(problem.to_owned()));
        }
        let password_file = args.password_file.as_deref();
        let login = login(api, cluster, args.user.as_deref(), password_file).await?;
        let grouping = Grouping {
            prefix: args.prefix.clone().unwrap_or_default().into(),
            depth: args.depth.unwrap_or(DEPTH_DEFAULT),
        };
        Ok(Self {
            api,
            cluster,
            query: Query {
                grouping,
                rows: args.limit,
                ..Query::default()
            },
            login,
            is_quiet: args.quiet,
        })
    }

    /// The nodes of an etcd cluster, for a command that has its `login` already.
    pub const fn with_login(
        api: &'a ApiClient,
        cluster: &'a StandbyCluster,
        login: Option<Login>,
        query: Query,
    ) -> Self {
        Self {
            api,
            cluster,
            query,
            login,
            is_quiet: true,
        }
    }

    pub async fn usage(&self, node: &str) -> Result<Usage> {
        if let Some(target) = self.zeo_target(node).await? {
            let scan = async |client: &mut _| zeo::usage(client, &self.query, self.is_quiet).await;
            return target.session(self.api, scan).await;
        }
        let mut bar = zeo::Progress::start("scanning", 0, self.is_quiet);
        let show = |progress: Progress| bar.set_of(progress.done, progress.total);
        self.fetch(node, USAGE, show).await
    }

    pub async fn top(&self, node: &str) -> Result<Report> {
        let Some(target) = self.zeo_target(node).await? else {
            return self.fetch(node, TOP, drop).await;
        };
        let count = async |client: &mut _| zeo::top(client, &self.query).await;
        target.session(self.api, count).await
    }

    /// The node's read-only port, if the cluster serves ZEO.
    async fn zeo_target(&self, node: &str) -> Result<Option<Target>> {
        let Some(port) = self.cluster.spec.interface.profile().read_only_port else {
            return Ok(None);
        };
        let target = Target::at(self.api, self.cluster.clone(), node.to_owned(), port, true);
        target.await.map(Some)
    }

    async fn fetch<T: DeserializeOwned>(
        &self,
        node: &str,
        path: &str,
        show: impl FnMut(Progress),
    ) -> Result<T> {
        let (_forward, socket) = open(self.api, self.cluster, node).await?;
        let fetched = fetch(socket, path, &self.query, self.login.as_ref(), show);
        Box::pin(fetched)
            .await
            .map_err(|error| explain(node, &error))
    }
}

fn explain(node: &str, error: &client::Error) -> Error {
    let what = node.to_owned();
    let message = one_line(&error.to_string());
    match error {
        client::Error::Denied(_) => Error::EtcdLogin(format!("{what}: {message}")),
        _ => Error::Api { what, message },
    }
}

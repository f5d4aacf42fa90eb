//! Reaches the primary through a port forward, and finds it again after a failover.

use std::io;

use kube::ResourceExt;
use standby_api::StandbyCluster;
use standby_rewind::{Primary, Socket};

use crate::client::ApiClient;
use crate::client::forward::Forward;
use crate::cluster::{full_name, no_primary};
use crate::error::{Error, Result};
use crate::transfer::{endpoint, open};

/// The way to a cluster's current primary.
pub(super) struct Route<'a> {
    api: &'a ApiClient,
    cluster: &'a StandbyCluster,
    /// The port forward of the latest connection, which ends when this is dropped.
    forward: Forward,
    /// The connection that [`Self::open`] made, until it is used.
    first: Option<Box<dyn Socket>>,
}

async fn open_primary(
    api: &ApiClient,
    cluster: &StandbyCluster,
) -> Result<(Forward, Box<dyn Socket>)> {
    let (pod, _) = endpoint(cluster, false).ok_or_else(|| no_primary(cluster))?;
    open(api, cluster, &pod).await
}

impl<'a> Route<'a> {
    /// Connects at once, so that a missing permission is not taken for a failover.
    pub async fn open(api: &'a ApiClient, cluster: &'a StandbyCluster) -> Result<Self> {
        let (forward, socket) = open_primary(api, cluster).await?;
        Ok(Self {
            api,
            cluster,
            forward,
            first: Some(socket),
        })
    }

    async fn reopen(&self) -> Result<(Forward, Box<dyn Socket>)> {
        let name = full_name(self.cluster);
        let current = self.api.find(Some(&name)).await?;
        if current.uid() != self.cluster.uid() {
            return Err(Error::Deleted(name));
        }
        open_primary(self.api, &current).await
    }
}

impl Primary for Route<'_> {
    async fn connect(&mut self) -> io::Result<Box<dyn Socket>> {
        if let Some(socket) = self.first.take() {
            return Ok(socket);
        }
        let reopened = Box::pin(self.reopen()).await;
        let (forward, socket) = reopened.map_err(|error| io::Error::other(error.to_string()))?;
        self.forward = forward;
        Ok(socket)
    }
}

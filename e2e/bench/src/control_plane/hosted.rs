//! A control plane with its clients, and what a fault of its store does to them.

use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::time::sleep_until;

use super::clients::{Clients, InformerTotals};
use super::components::ControlPlane;
use super::results::Outcome;
use standby_e2e::cluster::Cluster;
use standby_e2e::load::application::Application;
use standby_e2e::progress::Progress;

/// A host stays silent for at least this long, which is beyond the 10 s after which a controller
/// gives up its lease.
const SILENCE: Duration = Duration::from_secs(12);

/// The size of the hosted Kubernetes, as in the options of `bench control-plane`.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub nodes: u32,
    pub pods: u32,
    pub churn: u32,
}

/// A running control plane under load.
pub(crate) struct Hosted<'a> {
    plane: ControlPlane,
    pub(super) clients: &'a Clients,
    /// The start of the current observation, and the totals then.
    began: Instant,
    before: InformerTotals,
}

/// Runs `work` beside a control plane that stores its objects at `endpoints`.
pub(crate) async fn with_control_plane(
    cluster: &Cluster,
    (application, endpoints): (Application, Vec<String>),
    size: Size,
    progress: &Progress,
    work: impl AsyncFnOnce(&mut Hosted<'_>) -> Result<()>,
) -> Result<()> {
    let step = progress.step("starting a control plane");
    let plane = ControlPlane::start(cluster, application, &endpoints, progress).await?;
    let clients = &Clients::populate(plane.api.clone(), size.nodes, size.pods).await?;
    step.done();
    let mut hosted = Hosted {
        plane,
        clients,
        began: Instant::now(),
        before: InformerTotals::default(),
    };
    let measurements = async {
        clients.wait_until_served().await?;
        work(&mut hosted).await?;
        clients.wait_for_every_event().await
    };
    tokio::select! {
        outcome = Box::pin(measurements) => outcome,
        () = Box::pin(clients.run(size.churn)) => anyhow::bail!("the clients stopped"),
    }
}

impl Hosted<'_> {
    /// Starts to observe a fault.
    pub async fn begin(&mut self) -> Result<()> {
        self.plane.restart_former_leaders()?;
        self.clients.wait_until_served().await?;
        self.before = self.clients.informer_totals().await;
        self.began = Instant::now();
        Ok(())
    }

    /// Waits until a silent host may return. The clients must recover first, because its return would
    /// end the requests that still wait for it.
    pub async fn outlast_silence(&self) -> Result<()> {
        sleep_until((self.began + SILENCE).into()).await;
        self.clients.wait_until_served().await
    }

    /// What the clients have seen since [`Hosted::begin`].
    pub async fn outcome(&mut self) -> Result<Outcome> {
        let Self {
            plane,
            clients,
            began,
            before,
        } = self;
        clients.wait_until_served().await?;
        let requests = clients.requests_since(*began);
        let after = clients.informer_totals().await;
        let slowest = requests.iter().map(|request| request.took).max();
        let mut errors: Vec<String> = requests
            .iter()
            .filter_map(|request| request.error.clone())
            .collect();
        let failed = errors.len();
        errors.sort();
        errors.dedup();
        Ok(Outcome {
            slowest_ms: (slowest.unwrap_or_default().as_secs_f64() * 1e3).round(),
            requests: requests.len(),
            failed,
            leaderships_lost: plane.restart_former_leaders()?,
            missed_events: after.missed_events.saturating_sub(before.missed_events),
            relists: after.relists - before.relists,
            errors,
        })
    }
}

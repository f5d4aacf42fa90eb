//! Waits for the operator's Events and metrics.

use kube::ResourceExt;
use standby_api::reasons::EventReason;

use super::Database;
use crate::command::poll_until;
use crate::error::Result;
use crate::limits::FAILOVER_TIMEOUT;
use crate::operator::{OPERATOR_NAMESPACE, operator_leader};

impl Database<'_> {
    /// Waits for an Event with the given reason.
    pub async fn wait_for_event(&self, reason: EventReason) -> Result<()> {
        let which = format!(
            "--field-selector=reason={reason},involvedObject.name={}",
            self.name
        );
        let args = ["get", "events", "-n", &self.namespace, "-o=name", &which];
        poll_until(
            &format!("an Event {reason}"),
            FAILOVER_TIMEOUT,
            async || match self.cluster.api.kubectl(&args).await {
                Ok(found) if !found.trim().is_empty() => Ok(()),
                other => Err(format!("{other:?}")),
            },
        )
        .await
    }

    /// Waits until a metric of the operator leader, given with its labels, is non-zero.
    pub async fn wait_for_metric(&self, series: &str) -> Result<()> {
        poll_until(series, FAILOVER_TIMEOUT, async || {
            let text = self.metrics().await.map_err(|error| error.to_string())?;
            match text.lines().find_map(|line| line.strip_prefix(series)) {
                Some(value) if value.trim() != "0" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    }

    async fn metrics(&self) -> Result<String> {
        let pod = operator_leader(self.cluster).await?.name_any();
        let path = format!("/api/v1/namespaces/{OPERATOR_NAMESPACE}/pods/{pod}:8080/proxy/metrics");
        self.cluster.api.kubectl(&["get", "--raw", &path]).await
    }
}

//! Requests scrubs, as the operator does.

use standby_control::v1;

use crate::LoopbackCluster;

impl LoopbackCluster {
    /// Pushes the scrub's configuration to all nodes.
    pub async fn configure_scrub(&mut self, config: v1::ScrubConfig) -> anyhow::Result<()> {
        self.scrub = Some(config);
        self.push(&[]).await
    }

    /// Requests a pass, and returns the reports of the running nodes once they have answered.
    /// `request` must be new. A rate of zero is the default one.
    pub async fn scrub(
        &mut self,
        request: &str,
        bytes_per_second: u64,
    ) -> anyhow::Result<Vec<v1::ScrubReport>> {
        let config = v1::ScrubConfig {
            requests: vec![request.to_owned()],
            bytes_per_second,
            ..v1::ScrubConfig::default()
        };
        self.configure_scrub(config).await?;
        let mut reports = Vec::new();
        for at in (0..self.nodes.len()).filter(|at| self.sessions[*at].is_some()) {
            let answered =
                |scrub: &v1::ScrubReport| scrub.answered.iter().any(|name| name == request);
            reports.push(self.wait_scrub(at, answered).await?);
        }
        Ok(reports)
    }

    /// Waits until a node's scrub report satisfies `wanted`.
    pub async fn wait_scrub(
        &self,
        at: usize,
        wanted: impl Fn(&v1::ScrubReport) -> bool,
    ) -> anyhow::Result<v1::ScrubReport> {
        let report = self.wait(at, "the scrub", |report| {
            report.scrub.as_ref().is_some_and(&wanted)
        });
        Ok(report.await?.scrub.unwrap_or_default())
    }
}

//! Ten minutes of the healthy soak: both production samples stay silent, and equal their restores.

use std::time::Duration;

use standby_e2e::error::Result;
use standby_e2e::healthy;
use standby_e2e::plugin::Plugin;
use standby_e2e::progress::Progress;

use crate::runner::TestEnv;

const DURATION: Duration = Duration::from_mins(10);
/// Leaves time to create the clusters, and to restore them.
pub const TIMEOUT: Duration = Duration::from_mins(25);

pub async fn run(env: &TestEnv) -> Result<()> {
    let (plugin, progress) = (Plugin::of(&env.cluster)?, Progress::new());
    let soak = healthy::run(&env.cluster, &env.namespace, &plugin, DURATION, &progress);
    Box::pin(soak).await?.conclude(&progress)
}

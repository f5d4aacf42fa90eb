//! An upgrade from 0.5.0 gives all slices of `db-relay` one port, and fails no request.

use standby_e2e::error::Result;

use super::upgrade_with_relay::run_from;
use crate::runner::TestEnv;

/// The last release whose fallback used the followers' HA port.
const RELEASE: &str = "29cbea08";

pub async fn run(env: &TestEnv) -> Result<()> {
    run_from(env, RELEASE, 2384).await
}

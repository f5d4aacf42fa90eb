//! A transaction of 500 MB commits, and no role moves.

use standby_e2e::database::manifest;
use standby_e2e::error::Result;
use standby_zeo_load::{connect, record};
use standby_zeo_protocol::{Oid, Tid};

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_same_view;

/// Far above the IDs that the checked load has been given.
const FIRST_OID: u64 = 1 << 32;

pub async fn run(env: &TestEnv) -> Result<()> {
    let manifest = manifest("db").replace("1Gi", "3Gi") + "  tls:\n    client: Disabled\n";
    let fixture = env.fixture_with(&manifest).await?;
    let mut client =
        connect(&fixture.db.target().await?.endpoints[0].replace("http://", "")).await?;
    let (id, data) = (client.begin(), record(std::iter::empty(), 1_000_000));
    for oid in FIRST_OID..FIRST_OID + 500 {
        client.store(id, (Oid(oid), Tid::ZERO, &data));
        client.flush_if_full().await?;
    }
    client.vote(id).await?;
    client.finish(id).await?;
    fixture.wait_for_writes("a large transaction").await?;
    expect_same_view(&fixture).await?;
    fixture.finish().await.map(drop)
}

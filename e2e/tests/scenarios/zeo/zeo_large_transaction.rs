//! A transaction of 500 MB commits, and no role moves.

use standby_e2e::database::manifest;
use standby_e2e::error::Result;
use standby_e2e::load::records::zeo_options;
use standby_zeo_load::record;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::Client;

use crate::runner::TestEnv;
use crate::support::slow_nodes::expect_same_view;

/// Far above the IDs that the checked load has been given.
const FIRST_OID: u64 = 1 << 32;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env
        .fixture_with(&manifest("db").replace("1Gi", "3Gi"))
        .await?;
    let target = fixture.db.target().await?;
    let address = target.endpoints[0].trim_start_matches("zeo://");
    let mut client = Client::connect(address, &zeo_options(&target)?).await?;
    let id = client.begin();
    let data = record(std::iter::empty(), 1_000_000);
    for oid in FIRST_OID..FIRST_OID + 500 {
        client.store(id, (Oid(oid), Tid::ZERO, &data));
        client.flush_if_full().await?;
    }
    client.vote(id).await?;
    client.finish(id).await?;
    fixture.wait_for_writes("a large transaction").await?;
    expect_same_view(&fixture.db, &fixture.before).await?;
    fixture.finish().await.map(drop)
}

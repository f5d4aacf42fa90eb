//! Every fault at every write of every operation.

use std::time::Duration;

use standby_e2e::error::Result;

use super::operations::Operation;
use super::operator::Build;
use super::suite::{Reference, Suite};
use crate::runner::TestEnv;

pub const TIMEOUT: Duration = Duration::from_hours(1);

pub async fn run(env: &TestEnv) -> Result<()> {
    Suite::with(env, Build::of_images().await?, async |suite| {
        let references = suite.references(&Operation::ALL).await?;
        suite.compare_with_new_clusters(&references).await?;
        let cases: Vec<_> = references.iter().flat_map(Reference::cases).collect();
        suite.expect_convergence(&cases).await
    })
    .await
}

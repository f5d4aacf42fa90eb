//! Every fault at every write of every operation. `INTERRUPTED_OPERATIONS` selects some of the
//! operations, as in `Create,ScaleUp`.

use std::time::Duration;

use standby_e2e::error::{Error, Result};

use super::operations::Operation;
use super::operator::Build;
use super::suite::{Reference, Suite};
use crate::runner::TestEnv;

pub const TIMEOUT: Duration = Duration::from_hours(2);

pub async fn run(env: &TestEnv) -> Result<()> {
    let operations = selected_operations()?;
    Suite::with(env, Build::of_images().await?, async |suite| {
        let references = suite.references(&operations).await?;
        suite.compare_with_new_clusters(&references).await?;
        let cases: Vec<_> = references.iter().flat_map(Reference::cases).collect();
        suite.expect_convergence(&cases).await
    })
    .await
}

fn selected_operations() -> Result<Vec<Operation>> {
    let Ok(names) = std::env::var("INTERRUPTED_OPERATIONS") else {
        return Ok(Operation::ALL.into());
    };
    let find = |name| {
        let found = Operation::ALL
            .into_iter()
            .find(|one| format!("{one:?}") == name);
        found.ok_or_else(|| Error::Unexpected(format!("{name} is none of {:?}", Operation::ALL)))
    };
    names.split(',').map(find).collect()
}

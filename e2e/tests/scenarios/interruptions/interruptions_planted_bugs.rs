//! Each bug of `operator/src/mutant.rs` passes its undisturbed run, and fails an interrupted one.

use std::time::Duration;

use http::Method;
use standby_e2e::error::{Result, ensure};

use super::operations::Operation;
use super::operator::Build;
use super::proxy::{Fault, Interruption};
use super::suite::Suite;
use crate::runner::TestEnv;

/// The debug build of the operator may have to be compiled.
pub const TIMEOUT: Duration = Duration::from_mins(30);

pub async fn run(env: &TestEnv) -> Result<()> {
    let bugs = [
        (
            "FirstCertificateStandsForAll",
            Operation::RotateCa,
            Interruption::at(Fault::Kill, Method::PATCH, "secrets", 2),
            "do not trust each other",
        ),
        (
            "FailedCreationUndone",
            Operation::Create,
            Interruption::at(Fault::LostResponse, Method::POST, "secrets", 1),
            r#"deleted ["Secret db-ca"]"#,
        ),
        (
            "ExistingObjectReplaced",
            Operation::ScaleUp,
            Interruption::at(
                Fault::FrozenWatch,
                Method::POST,
                "persistentvolumeclaims",
                1,
            ),
            r#"deleted ["PVC db-4"]"#,
        ),
    ];
    Suite::with(env, Build::with_mutants().await?, async |suite| {
        for (mutant, operation, interruption, finding) in bugs {
            suite.platform.build.mutant = Some(mutant);
            let references = suite.references(&[operation]).await?;
            let failure = suite.run(&references[0].case(interruption)).await.err();
            let failure = failure.map_or_default(|error| error.to_string());
            let summary = failure.lines().next().unwrap_or("the run passed");
            eprintln!("       {mutant}: {summary}");
            ensure(summary.contains(finding), || {
                format!("{mutant} was not found: {failure}")
            })?;
        }
        Ok(())
    })
    .await
}

//! Each operation is interrupted at one write that leaves it half done.

use http::Method;
use standby_e2e::error::Result;

use super::operations::Operation;
use super::operator::Build;
use super::proxy::{Fault, Interruption};
use super::suite::Suite;
use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    const PVCS: &str = "persistentvolumeclaims";
    let killed = |method, resource, number| Interruption::at(Fault::Kill, method, resource, number);
    let lost = |method, resource| Interruption::at(Fault::LostResponse, method, resource, 1);
    let frozen = |method, resource| Interruption::at(Fault::FrozenWatch, method, resource, 1);
    let sample = [
        (Operation::ChangeStorageClass, frozen(Method::DELETE, PVCS)),
        // This is the last certificate of the first step, and the pods have not been annotated yet.
        (Operation::RotateCa, killed(Method::PATCH, "secrets", 6)),
        (Operation::Update, killed(Method::DELETE, "pods", 2)),
        (Operation::Create, lost(Method::POST, "secrets")),
        (Operation::ScaleUp, frozen(Method::POST, PVCS)),
        (Operation::ScaleDown, killed(Method::DELETE, "pods", 1)),
        (Operation::ReplaceVolume, killed(Method::POST, PVCS, 1)),
        (Operation::Hibernate, lost(Method::DELETE, "pods")),
        (
            Operation::DeleteRetainingVolumes,
            killed(Method::PATCH, PVCS, 1),
        ),
    ];
    Suite::with(env, Build::of_images().await?, async |suite| {
        let (operations, interruptions): (Vec<_>, Vec<_>) = sample.into_iter().unzip();
        let references = suite.references(&operations).await?;
        let cases = references.iter().zip(interruptions);
        let cases = cases.map(|(reference, interruption)| reference.case(interruption));
        suite.expect_convergence(&cases.collect::<Vec<_>>()).await
    })
    .await
}

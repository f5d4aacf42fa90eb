//! The primary and then the standby are fenced by annotation. Each loses its role and gets no
//! other. With all nodes fenced, writes stop until the fence is lifted.

use kube::ResourceExt;
use standby_api::names::ANNOTATION_FENCE;
use standby_api::reasons::Phase;
use standby_e2e::error::Result;
use standby_e2e::fixture::{Fixture, STALL_US};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    fence_one(&fixture, fixture.primary_name(), "primary fenced").await?;
    fixture.reset_baseline().await?;
    fence_one(&fixture, fixture.standby.name_any(), "standby fenced").await?;
    fixture.reset_baseline().await?;
    fixture
        .db
        .annotate(ANNOTATION_FENCE, "db-1,db-2,db-3")
        .await?;
    fixture
        .db
        .wait_for_condition("Stalled", Phase::PrimaryFenced)
        .await?;
    fixture.wait_for_write_stall(STALL_US).await?;
    fixture.db.annotate(ANNOTATION_FENCE, "").await?;
    fixture
        .wait_for_writes("all nodes fenced for five seconds")
        .await?;
    fixture.finish().await.map(drop)
}

async fn fence_one(fixture: &Fixture<'_>, name: String, title: &str) -> Result<()> {
    fixture.db.annotate(ANNOTATION_FENCE, &name).await?;
    fixture.db.wait_for_demotion(&[name]).await?;
    fixture.wait_for_writes(title).await?;
    fixture.db.annotate(ANNOTATION_FENCE, "").await
}

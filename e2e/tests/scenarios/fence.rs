//! The primary and then the standby are fenced by annotation. Each loses its role and gets no
//! other. With all nodes fenced, writes stop until the fence is lifted.

use kube::ResourceExt;
use standby_api::names::ANNOTATION_FENCE;
use standby_e2e::error::Result;
use standby_e2e::scene::{SILENCE_US, Scene};

use crate::Stage;

pub async fn run(stage: &Stage) -> Result<()> {
    let mut scene = Scene::open(&stage.cluster, &stage.namespace).await?;
    fence_one(&scene, scene.primary_name(), "primary fenced").await?;
    scene.look_again().await?;
    fence_one(&scene, scene.standby.name_any(), "standby fenced").await?;
    scene.look_again().await?;
    scene
        .product
        .order(ANNOTATION_FENCE, "db-1,db-2,db-3")
        .await?;
    scene.product.says("Stalled", "GaveUp").await?;
    scene.writes_wait(SILENCE_US).await?;
    scene.product.order(ANNOTATION_FENCE, "").await?;
    scene.writes_go("all nodes fenced for five seconds").await?;
    scene.close().await.map(drop)
}

async fn fence_one(scene: &Scene<'_>, name: String, title: &str) -> Result<()> {
    scene.product.order(ANNOTATION_FENCE, &name).await?;
    scene.product.relieved(&[name]).await?;
    scene.writes_go(title).await?;
    scene.product.order(ANNOTATION_FENCE, "").await
}

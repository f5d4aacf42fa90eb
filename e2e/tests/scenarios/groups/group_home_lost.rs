//! The primary's host dies, and then the rest of the home zone. The operator survives in the remote
//! zone. No member of the remote group gets a role, even on request, and all keep serving reads.

use kube::ResourceExt;
use serde_json::json;
use standby_api::names::{ANNOTATION_ACCEPT_DATA_LOSS, ANNOTATION_PROMOTE};
use standby_api::{OrderOutcome, StandbyView};
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults::host_of;
use standby_e2e::fixture::Fixture;
use standby_e2e::limits::{FAILOVER_TIMEOUT, POLL_INTERVAL};

use crate::runner::TestEnv;
use crate::support::groups::{self, GROUP, MEMBER_PREFIX, MEMBERS, REMOTE_HOST};

pub async fn run(env: &TestEnv) -> Result<()> {
    let (_, _delay) = groups::separate_zones(env, REMOTE_HOST).await?;
    let mut fixture = groups::fixture(env, "").await?;
    isolate_primary(&mut fixture).await?;
    let remote_zone = env.cluster.layout.node_name(REMOTE_HOST);
    let reader = groups::reader(&fixture.db, &remote_zone).await?;
    tokio::select! {
        result = Box::pin(lose_home(&fixture)) => result?,
        result = Box::pin(watch_views(&fixture.db)) => result?,
    }
    reader.finish().await?;
    // The history check also verifies that every member has every write.
    fixture.finish().await.map(drop)
}

/// Moves the primary to the host that has no other node, so that writes survive that host's loss.
async fn isolate_primary(fixture: &mut Fixture<'_>) -> Result<()> {
    let nodes = &fixture.before.nodes;
    let sharing = |host| {
        nodes
            .iter()
            .filter(|node| node.host.as_ref() == host)
            .count()
    };
    let alone = nodes.iter().find(|node| sharing(node.host.as_ref()) == 1);
    let alone = alone.ok_or_else(|| Error::Unexpected(format!("not spread: {nodes:?}")))?;
    if alone.name != fixture.primary_name() {
        let db = &fixture.db;
        db.request_switchover(&alone.name, fixture.epoch()).await?;
        fixture.wait_for_primary(Some(&alone.name)).await?;
    }
    fixture.reset_baseline().await
}

async fn lose_home(fixture: &Fixture<'_>) -> Result<()> {
    let db = &fixture.db;
    host_of(db.cluster, &fixture.primary)?.power_off().await?;
    fixture.wait_for_failover().await?;
    fixture.wait_for_writes("the primary's host lost").await?;
    groups::wait_for_members(db).await?;

    host_of(db.cluster, &fixture.standby)?.power_off().await?;
    let options = db
        .wait_for_status("recovery options", FAILOVER_TIMEOUT, |now| {
            (!now.options.is_empty())
                .then(|| now.options.clone())
                .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.why))
        })
        .await?;
    let mut offered = options.iter().filter_map(|option| option.node.as_deref());
    ensure(!offered.any(|name| name.starts_with(MEMBER_PREFIX)), || {
        format!("a member is offered: {options:?}")
    })?;
    request_promotion(db).await?;

    fixture.recover().await?;
    groups::wait_in_sync(db, GROUP, MEMBERS).await.map(drop)
}

/// Requests a member's promotion, without and with a data-loss approval. Both must be refused.
async fn request_promotion(db: &Database<'_>) -> Result<()> {
    let node = format!("{MEMBER_PREFIX}1");
    let epoch = db.status().await?.epoch.unwrap_or(0);
    let approval = json!({
        "cluster": format!("{}/{}", db.namespace, db.name), "epoch": epoch, "node": node,
        "losesUpTo": i32::MAX, "by": "a test", "why": "the home zone is lost",
    });
    for (annotation, value) in [
        (ANNOTATION_PROMOTE, format!("{node}@{epoch}")),
        (ANNOTATION_ACCEPT_DATA_LOSS, approval.to_string()),
    ] {
        db.annotate(annotation, &value).await?;
        db.wait_for_status(
            "the request to be refused",
            FAILOVER_TIMEOUT,
            |now| match now
                .orders
                .iter()
                .find(|request| annotation.ends_with(&request.order))
            {
                Some(request) if request.outcome == OrderOutcome::Refused => {
                    eprintln!("       {}: {}", request.order, request.reason);
                    Ok(())
                }
                other => Err(format!("{other:?}")),
            },
        )
        .await?;
        db.annotate(annotation, "").await?;
    }
    Ok(())
}

/// Returns only with an error, as soon as a view names a member.
async fn watch_views(db: &Database<'_>) -> Result<()> {
    let views = db.cluster.api.objects::<StandbyView>(&db.namespace);
    loop {
        let view = views.get(&db.name).await?;
        let spec = serde_json::to_string(&view.spec)?;
        ensure(!spec.contains(MEMBER_PREFIX), || {
            format!("the view {} names a member: {spec}", view.name_any())
        })?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

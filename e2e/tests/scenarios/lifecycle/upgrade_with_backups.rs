//! Upgrades a cluster with a replica group and backups from the latest release, and rolls it back,
//! under load. The archive that both versions wrote is verified by both, and restored.

use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::load::records::position;
use standby_e2e::{images, operator, paths, released};

use crate::lifecycle::upgrade_from_release::{install, roll_back, upgrade, wait_until_runs};
use crate::runner::{OPERATORS, TestEnv};
use crate::support::backups::{self, Store, plugin};
use crate::support::groups::{self, GROUP, MEMBER_PREFIX};

pub async fn run(env: &TestEnv) -> Result<()> {
    let release = released::COMMIT;
    install(env).await?;
    let store = Store::start(env).await?;
    let manifest = format!("{}  replicaGroups: [{{name: {GROUP}}}]\n", store.sample());
    let mut fixture = env.fixture_with(&manifest).await?;
    expect_copies(env, &fixture.db, release).await?;
    upgrade(&mut fixture).await?;
    expect_copies(env, &fixture.db, images::TAG).await?;
    roll_back(&fixture).await?;
    expect_copies(env, &fixture.db, release).await?;
    fixture.finish().await?;

    let db = backups::existing(env, "db");
    let written = position(&db.target().await?).await?;
    let archive = backups::wait_until_restorable(&db).await?;
    ensure(archive.gaps() == 0, || format!("a gap: {archive:?}"))?;
    let file = store.save("db.yaml", &env.interface.select_in(&store.small_sample()))?;
    env.cluster
        .api
        .shell(&env.namespace, "kubectl delete sbc db")
        .await?;
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    let options = "--keep-revisions --apply --wait --timeout 4m";
    plugin(env, &format!("restore copy --from-file {file} {options}")).await?;
    let restored = position(&backups::existing(env, "copy").target().await?).await?;
    ensure(restored == written, || {
        format!("restored {restored} of {written}")
    })
}

/// Waits until the group and the archiver run `tag` and are current. The verification replays the
/// log since the previous call's base backup, and so across the change of version.
async fn expect_copies(env: &TestEnv, db: &Database<'_>, tag: &str) -> Result<()> {
    for pod in [&format!("{MEMBER_PREFIX}1"), "db-backup"] {
        wait_until_runs(db, pod, tag).await?;
    }
    groups::wait_in_sync(db, GROUP, 1).await?;
    groups::wait_for_members(db).await?;
    backups::wait_until_restorable(db).await?;
    plugin(env, "backup db --wait --timeout 4m").await?;
    plugin(env, "backup db --verify --wait --timeout 4m").await?;
    backups::wait_until_archiving(db).await
}

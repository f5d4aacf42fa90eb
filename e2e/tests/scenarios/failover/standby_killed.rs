//! The synchronous standby is killed under load. Writes pause only until a replica has replaced it.

use kube::ResourceExt;
use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::fixture::start_workload;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let primary = db.primary().await?.name_any();
    let workload = start_workload(&db).await?;

    let (measurement, _) = failover::measure(&db, &*workload, Fault::StandbyKilled).await?;
    eprintln!("{}", failover::timeline(&measurement));
    ensure(measurement.to == primary, || {
        format!("{} became primary", measurement.to)
    })?;

    failover::heal(&db, &measurement).await?;
    workload.finish_clean(&env.namespace).await.map(drop)
}

//! Tests the workload and its checker against a real etcd that is killed under load. They must
//! observe the outage and report no data loss.

use standby_e2e::error::{Result, ensure};
use standby_e2e::etcd;
use standby_e2e::programs::build_etcd;
use standby_e2e::progress::Progress;
use standby_workload::{Load, Plan, Target, Workload, now_us};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let directory = env
        .cluster
        .layout
        .directory()
        .join(format!("etcd-under-test-{}", now_us()));
    std::fs::create_dir_all(&directory)
        .map_err(standby_e2e::error::Error::file("create", &directory))?;
    let programs = build_etcd(&Progress::new())?;
    let mut members = etcd::start(&programs, &directory, 1).await?;
    let member = &mut members[0];

    let workload = Workload::start(Plan::new(Target::plain(&member.url), "w")).await?;
    workload.wait_for_acks(500).await?;
    let at_us = now_us();
    member.kill().await?;
    member.start()?;
    workload.wait_for_acks(500).await?;
    let gap = workload.longest_gap(at_us);
    let (history, verdict) = workload.finish().await?;

    ensure(verdict.is_clean(), || {
        format!(
            "the checker reports violations for etcd: {:?}",
            verdict.examples
        )
    })?;
    ensure(gap.is_some_and(|gap| gap.millis() > 10.0), || {
        "the writers did not observe the outage".to_owned()
    })?;
    ensure(verdict.acknowledged_writes >= 1000, || {
        "too few acknowledged writes".to_owned()
    })?;
    ensure(verdict.watch_reopened > 0, || {
        "the watch survived a SIGKILL".to_owned()
    })?;
    ensure(history.seen.len() >= verdict.acknowledged_writes, || {
        "too few watch events".to_owned()
    })?;
    eprintln!(
        "       {} acknowledged, {} in doubt, gap {:.0} ms",
        verdict.acknowledged_writes,
        verdict.writes_in_doubt,
        gap.map_or(0.0, |gap| gap.millis())
    );
    Ok(())
}

//! The checks of the write path: its latency, the faults under load, and the data afterwards.

use std::time::Duration;

use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::json;
use standby_api::addresses::MEMBER_PORTS;
use standby_api::{FailoverMode, names};
use standby_diagnosis::selftest::{Measurement, ReadBack, Request, Target};

use super::agent::Agent;
use super::clients::{Client, target};
use super::report::{Check, Finding, Step};
use super::routes::allow_egress;
use super::scratch::{CHECK_OPERATOR, Scratch, retry};
use crate::limits::{
    SELFTEST_DISK_FAILURE_MS, SELFTEST_DISK_WARNING_MS, SELFTEST_LATENCY_WARNING_MS,
    SELFTEST_PAUSE_WARNING_MS, SELFTEST_STEP_MS, SELFTEST_WRITES, ms,
};

const CHECK_POD: &str =
    "let the scratch cluster's pods keep their environment and shareProcessNamespace";
const CHECK_FAILOVER: &str =
    "look for slow API calls in the operator's log, and give every client a relay";
const CHECK_LATENCY: &str =
    "look for hosts that are short of CPU, for slow volumes, and for slow links between the hosts";

pub(super) enum Fault {
    Switchover,
    /// A request to an agent in the primary's container.
    Signal(Request),
}

pub(super) const ALL: [(Check, Fault); 3] = [
    (Check::Switchover, Fault::Switchover),
    (Check::Kill, Fault::Signal(Request::Kill)),
    (Check::Freeze, Fault::Signal(Request::Freeze)),
];

fn milliseconds(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1_000.0)
}

/// Awaits every answer, also after a failure, so that none is taken for that of the next request.
async fn ask_all<T: DeserializeOwned>(
    writers: &mut [&mut Client],
    request: Request,
    remedy: &str,
) -> Step<Vec<T>> {
    let answers = join_all(
        writers
            .iter_mut()
            .map(|client| client.agent.ask(&request, remedy)),
    )
    .await;
    answers.into_iter().collect()
}

/// The worst that any client has seen since the last measurement.
async fn measure(writers: &mut [&mut Client], remedy: &str) -> Step<Measurement> {
    let all: Vec<Measurement> = ask_all(writers, Request::Measure(SELFTEST_WRITES), remedy).await?;
    Ok(Measurement {
        pause: all.iter().map(|one| one.pause).max().unwrap_or_default(),
        median: all.iter().map(|one| one.median).max().unwrap_or_default(),
    })
}

pub(super) async fn disks(scratch: &Scratch<'_>) -> Step {
    let mut slowest = (Duration::ZERO, String::new());
    for node in scratch.status().await?.nodes {
        let latency = Agent::start(scratch, &node.name, "node")?
            .ask(&Request::MeasureDisk, CHECK_POD)
            .await?;
        slowest = slowest.max((latency, node.name));
    }
    let (latency, node) = slowest;
    let message = format!(
        "a synced write takes {} on the slowest volume, that of {node}",
        milliseconds(latency)
    );
    let remedy = "every write waits for two disks, so choose a faster storage class, or try a larger --storage-size";
    Ok(if latency >= ms(SELFTEST_DISK_FAILURE_MS) {
        Finding::failed(message, remedy)
    } else if latency >= ms(SELFTEST_DISK_WARNING_MS) {
        Finding::warning(message, remedy)
    } else {
        Finding::passed(message)
    })
}

pub(super) async fn start_load(scratch: &Scratch<'_>, writers: &mut [&mut Client]) -> Step {
    let is_relayed = writers.iter().all(|client| client.is_relayed);
    let relay = scratch.cluster.spec.relay.as_ref();
    let mut target = Target {
        is_relayed,
        ..target(scratch)
    };
    if relay.is_some_and(|relay| relay.member_ports == Some(true)) {
        target.member_ports = MEMBER_PORTS.into();
    }
    ask_all::<()>(writers, Request::StartLoad(target), "").await?;
    let median = measure(writers, &allow_egress(names::LABEL_CLUSTER))
        .await?
        .median;
    Ok(latency_finding(median))
}

fn latency_finding(median: Duration) -> Finding {
    let message = format!(
        "a replicated write takes {} from the slowest client",
        milliseconds(median)
    );
    if median >= ms(SELFTEST_LATENCY_WARNING_MS) {
        Finding::warning(message, CHECK_LATENCY)
    } else {
        Finding::passed(message)
    }
}

pub(super) async fn inject(
    scratch: &Scratch<'_>,
    fault: Fault,
    writers: &mut [&mut Client],
) -> Step {
    let spec = &scratch.cluster.spec;
    if spec.instances < 2 {
        return Err(Finding::failed(
            "a single node has no standby to take over",
            "set instances: 3",
        ));
    }
    if spec.failover.mode == FailoverMode::Manual && !matches!(fault, Fault::Switchover) {
        return Err(Finding::failed(
            "failover.mode is Manual, so writes would wait for the primary's return, or for manual intervention",
            "set failover.mode: Automatic, unless that is what you want",
        ));
    }
    let before = scratch.status().await?;
    let old = before.primary.unwrap_or_default();
    let mut agent = None;
    match fault {
        Fault::Switchover => {
            let request = format!(
                "{}@{}",
                names::SWITCHOVER_ANY,
                before.epoch.unwrap_or_default()
            );
            scratch
                .patch(
                    json!({"metadata": {"annotations": {names::ANNOTATION_SWITCHOVER: request}}}),
                )
                .await?;
        }
        Fault::Signal(request) => {
            agent
                .insert(Agent::start(scratch, &old, "node")?)
                .ask::<()>(&request, CHECK_POD)
                .await?;
        }
    }
    let new = retry(ms(SELFTEST_STEP_MS), async || {
        let status = scratch.status().await?;
        let new = status.primary.filter(|primary| *primary != old);
        new.ok_or_else(|| Finding::failed(format!("{old} is still the primary"), CHECK_OPERATOR))
    })
    .await?;
    // Clients must get past a frozen node while it is still frozen.
    let during = measure(writers, CHECK_FAILOVER).await?;
    if let Some(agent) = &mut agent {
        agent.stop().await;
    }
    scratch
        .wait_for(names::CONDITION_READY, ms(SELFTEST_STEP_MS))
        .await?;
    let pause = during
        .pause
        .max(measure(writers, CHECK_FAILOVER).await?.pause);
    let message = format!(
        "{new} took over from {old}; writes paused for {} ms",
        pause.as_millis()
    );
    let finding = if pause >= ms(SELFTEST_PAUSE_WARNING_MS) {
        Finding::warning(message, CHECK_FAILOVER)
    } else {
        Finding::passed(message)
    };
    Ok(finding.with_pause(pause))
}

pub(super) async fn read_back(writers: &mut [&mut Client]) -> Step {
    let all: Vec<ReadBack> = ask_all(writers, Request::ReadBack, CHECK_FAILOVER).await?;
    let acknowledged: usize = all.iter().map(|one| one.acknowledged).sum();
    match all.iter().map(|one| one.lost).sum::<usize>() {
        0 => Ok(Finding::passed(format!(
            "all {acknowledged} acknowledged writes were read back"
        ))),
        lost => Err(Finding::failed(
            format!("{lost} of {acknowledged} acknowledged writes are lost"),
            "store no data here, and report this with the operator's log and the storage class",
        )),
    }
}

#[cfg(test)]
mod tests;

//! A node's alarms: those that clients activated for the cluster, and its own automatic NOSPACE.

use std::sync::atomic::{AtomicU64, Ordering};

use standby_interface::{LEVEL_2, Replication};
use tonic::Status;

use super::node::{Node, outcome_mismatch};
use crate::command::{Caller, Command};
use crate::error::EtcdError;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use crate::state::Outcome;

/// The size of the write that decides the automatic NOSPACE alarm, which is active while that write
/// would be refused. As in etcd, a refusal raises the alarm, and a disarm clears it until the next.
#[derive(Debug)]
pub(super) struct SpaceProbe(AtomicU64);

/// No write of this size is refused.
const DISARMED: u64 = 0;
const SMALLEST: u64 = 1;

impl Default for SpaceProbe {
    fn default() -> Self {
        Self(AtomicU64::new(SMALLEST))
    }
}

impl SpaceProbe {
    /// Records the result of a write's quota check.
    pub fn record(&self, cost_bytes: u64, is_refused: bool) {
        let probe = if is_refused { cost_bytes } else { SMALLEST };
        // Every write comes here, so avoid the store.
        if cost_bytes > 0 && self.0.load(Ordering::Relaxed) != probe {
            self.0.store(probe, Ordering::Relaxed);
        }
    }
}

impl<R: Replication<Outcome>> Node<R> {
    /// Whether all writes that need space are rejected.
    pub fn is_out_of_space(&self) -> bool {
        self.replication().status().disk_full || self.check_quota(SMALLEST).is_err()
    }

    /// Whether the quota on disk refuses every write, or still refuses the last refused one. The
    /// state stops growing just below the quota, so its size alone does not tell.
    pub fn is_quota_reached(&self) -> bool {
        let refused = self.space_probe().0.load(Ordering::Relaxed);
        self.exceeds_quota(refused.max(SMALLEST))
    }

    fn automatic_alarm(&self) -> Option<AlarmMember> {
        let probe = &self.space_probe().0;
        // A follower admits no write that would end a disarm.
        if probe.load(Ordering::Relaxed) == DISARMED && !self.is_out_of_space() {
            probe.store(SMALLEST, Ordering::Relaxed);
        }
        let is_refused = self.check_quota(probe.load(Ordering::Relaxed)).is_err();
        (is_refused || self.replication().status().disk_full).then(|| AlarmMember {
            member_id: self.member_id(),
            alarm: AlarmType::Nospace.into(),
        })
    }

    /// The active alarms.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        let mut alarms = self.view().alarms();
        let automatic = self.automatic_alarm();
        alarms.extend(automatic.filter(|alarm| !alarms.contains(alarm)));
        alarms
    }

    /// Serves an alarm request, and returns the alarms that it listed or changed.
    pub(super) async fn alarm(
        &self,
        request: AlarmRequest,
        caller: Option<Caller>,
    ) -> Result<Vec<AlarmMember>, Status> {
        let (Ok(action), Ok(kind)) = (
            AlarmAction::try_from(request.action),
            AlarmType::try_from(request.alarm),
        ) else {
            return Err(Status::invalid_argument(format!(
                "standby: unknown alarm action {} or type {}",
                request.action, request.alarm
            )));
        };
        let named = AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        match action {
            AlarmAction::Get => {
                let mut alarms = self.alarms();
                alarms.retain(|alarm| kind == AlarmType::None || alarm.alarm() == kind);
                Ok(alarms)
            }
            AlarmAction::Activate if kind == AlarmType::None => Ok(Vec::new()),
            AlarmAction::Activate => self.log_alarm(request, caller).await,
            AlarmAction::Deactivate => {
                let automatic = self.automatic_alarm().filter(|alarm| *alarm == named);
                if automatic.is_some() {
                    self.space_probe().0.store(DISARMED, Ordering::Relaxed);
                }
                // etcd's recovery from NOSPACE disarms, and that must not raise the format level.
                if self.view().alarms().contains(&named) {
                    return self.log_alarm(request, caller).await;
                }
                Ok(Vec::from_iter(automatic))
            }
        }
    }

    async fn log_alarm(
        &self,
        request: AlarmRequest,
        caller: Option<Caller>,
    ) -> Result<Vec<AlarmMember>, Status> {
        self.check_primary()?;
        let raised = self.replication().require_level(LEVEL_2).await;
        raised.map_err(EtcdError::from)?;
        match self.write_as(Command::Alarm(request), caller).await? {
            Outcome::Alarm(changed) => Ok(Vec::from_iter(changed?)),
            outcome => Err(outcome_mismatch(&outcome)),
        }
    }
}

//! A node's alarms: those that clients activated for the cluster, and its own automatic NOSPACE.

use tonic::Status;

use super::node::{Node, outcome_mismatch};
use super::space_probe::SMALLEST_WRITE_BYTES;
use crate::command::{Caller, Command};
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use crate::state::Outcome;

impl Node {
    /// Whether all writes that need space are rejected.
    pub fn is_out_of_space(&self) -> bool {
        self.replication().status().disk_full || self.check_quota(SMALLEST_WRITE_BYTES).is_err()
    }

    /// Whether the quota on disk refuses every write, or still refuses the last refused one. The
    /// state stops growing just below the quota, so its size alone does not tell.
    pub fn is_quota_reached(&self) -> bool {
        let refused = self.space_probe().bytes();
        self.exceeds_quota(refused.max(SMALLEST_WRITE_BYTES))
    }

    fn automatic_alarm(&self) -> Option<AlarmMember> {
        let probe = self.space_probe();
        // A follower admits no write that would end a disarm.
        if probe.is_disarmed() && !self.is_out_of_space() {
            probe.rearm();
        }
        let is_refused = self.check_quota(probe.bytes()).is_err();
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
                    self.space_probe().disarm();
                }
                // etcd's recovery from NOSPACE disarms, and that must work without a write.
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
        match self.write_as(Command::Alarm(request), caller).await? {
            Outcome::Alarm(changed) => Ok(Vec::from_iter(changed?)),
            outcome => Err(outcome_mismatch(&outcome)),
        }
    }
}

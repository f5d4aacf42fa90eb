//! Alarms that clients activated. Until they are deactivated, they make every node refuse writes.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::{Buf as _, BufMut as _, Bytes};
use standby_core::Position;
use standby_interface::{Limit, MachineError};
use standby_store::engine::{Batch, Engine};

use super::{records, storage, undecodable};
use crate::command::{self, Command};
use crate::error::EtcdError;
use crate::limits::ALARMS_MAX;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};

/// The active alarms, by type and member ID.
#[derive(Debug, Default)]
pub(crate) struct Alarms(BTreeSet<(i32, u64)>);

impl Alarms {
    pub fn load(engine: &dyn Engine) -> Result<Self, MachineError> {
        let from = &[records::ALARM][..];
        let to = &[records::ALARM + 1][..];
        let pairs = engine.range(Bound::Included(from), Bound::Excluded(to));
        let alarms = pairs.map(|pair| {
            let (key, _) = pair.map_err(storage)?;
            let mut fields = &key[1..];
            let alarm = fields.try_get_i32().ok().zip(fields.try_get_u64().ok());
            let invalid = || format!("{key:?} is not a valid alarm key");
            alarm.ok_or_else(|| undecodable(Position::START, invalid()))
        });
        alarms.collect::<Result<_, _>>().map(Self)
    }

    pub fn list(&self) -> Vec<AlarmMember> {
        let member = |&(alarm, member_id): &(i32, u64)| AlarmMember { member_id, alarm };
        self.0.iter().map(member).collect()
    }

    /// Activates or deactivates an alarm. Returns it, unless there was none to deactivate.
    pub fn apply(
        &mut self,
        request: &AlarmRequest,
        batch: &mut Batch,
    ) -> Result<Option<AlarmMember>, EtcdError> {
        let alarm = request.alarm;
        let member_id = request.member_id;
        let mut key = vec![records::ALARM];
        key.put_i32(alarm);
        key.put_u64(member_id);
        if request.action() == AlarmAction::Activate {
            if self.0.len() >= ALARMS_MAX && !self.0.contains(&(alarm, member_id)) {
                return Err(EtcdError::TooManyRequests(Limit::Maintenance));
            }
            self.0.insert((alarm, member_id));
            batch.put(key, Bytes::new());
        } else if self.0.remove(&(alarm, member_id)) {
            batch.remove(key);
        } else {
            return Ok(None);
        }
        Ok(Some(AlarmMember { member_id, alarm }))
    }

    /// The error with which the alarms refuse `command`, if they do.
    pub fn refusal(&self, command: &Command) -> Option<EtcdError> {
        let changes_data = matches!(
            command,
            Command::Put(_)
                | Command::DeleteRange(_)
                | Command::Txn(_)
                | Command::Compact(_)
                | Command::GrantLease(_)
                | Command::RevokeLease(_)
        );
        if self.0.is_empty() || !changes_data {
            None
        } else if self.has(AlarmType::Corrupt) {
            Some(EtcdError::Corrupt)
        } else {
            let needs_space = !command::frees_space(command);
            (needs_space && self.has(AlarmType::Nospace)).then_some(EtcdError::NoSpace)
        }
    }

    fn has(&self, alarm: AlarmType) -> bool {
        let alarm = i32::from(alarm);
        let mut members = self.0.range((alarm, 0)..=(alarm, u64::MAX));
        members.next().is_some()
    }
}

//! Converts the mirror's reports.

use standby_api::migration::{MirrorPhase, MirrorStatus};
use standby_control::v1;
use standby_core::Micros;
use standby_operator_core::model::{MirrorAnswer, MirrorGoal, MirrorReport};

use super::TaskReport;

impl TaskReport for MirrorReport {
    const TASK: &'static str = "mirror";

    fn decode(report: v1::Report, at: Micros) -> Option<Self> {
        Some(convert(report.mirror?, at))
    }

    fn is_news(&self, previous: &Self) -> bool {
        self.differs_significantly(previous)
    }
}

fn convert(report: v1::MirrorReport, at: Micros) -> MirrorReport {
    let known = |number: i64| (number > 0).then_some(number);
    let status = MirrorStatus {
        phase: match report.phase() {
            v1::MirrorPhase::Starting => MirrorPhase::Starting,
            v1::MirrorPhase::Following => MirrorPhase::Following,
            v1::MirrorPhase::Freezing => MirrorPhase::Freezing,
            v1::MirrorPhase::Frozen => MirrorPhase::Frozen,
            v1::MirrorPhase::Thawing => MirrorPhase::Thawing,
            v1::MirrorPhase::Finished => MirrorPhase::Finished,
        },
        source_version: non_empty(report.source_version),
        source_revision: known(report.source_revision),
        revision: known(report.target_revision),
        lag_ms: report.lag_ms.try_into().ok(),
        pause_ms: (report.answer.as_ref())
            .and_then(|answer| known(answer.pause_ms.try_into().ok()?)),
        thaw_command: non_empty(report.thaw_command),
    };
    MirrorReport {
        at,
        status,
        failure: non_empty(report.failure_reason).map(|reason| (reason, report.failure_message)),
        answer: report.answer.map(answer),
    }
}

fn answer(answer: v1::MirrorAnswer) -> MirrorAnswer {
    MirrorAnswer {
        goal: match answer.goal() {
            v1::MirrorGoal::Follow => MirrorGoal::Follow,
            v1::MirrorGoal::Check => MirrorGoal::Check,
            v1::MirrorGoal::Freeze => MirrorGoal::Freeze,
            v1::MirrorGoal::Finish => MirrorGoal::Finish,
            v1::MirrorGoal::Cancel => MirrorGoal::Cancel,
            v1::MirrorGoal::Force => MirrorGoal::Force,
        },
        token: answer.request,
        failure: non_empty(answer.failure_reason),
        message: answer.message,
    }
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

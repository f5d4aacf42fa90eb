//! Imports, and problems of a database that still works.

use std::sync::Arc;

use standby_operator_core::model::{StorageReport, UsersReport};
use standby_operator_core::spec::users::Users;
use standby_operator_core::spec::withdrawals::Declarations;
use standby_operator_core::tracker::Tracker;

use super::{conditions, moment, status_of};
use crate::support::{ObservationExt, healthy_view, observed, observed_zeo};

#[test]
fn an_import_is_shown_until_a_primary_reports_its_end() {
    let idle = observed_zeo(Some(healthy_view()));
    let tracker = &mut Tracker::default();
    let mut observation = idle.clone();
    observation.report_of(1).storage.importing = true;
    let status = status_of(&observation, tracker, None, moment(1));
    assert_eq!(status.phase.as_deref(), Some("Import in progress"));
    assert_eq!(conditions(&status)[0], "Ready=True ClusterIsReady");

    observation.nodes.get_mut("db-1").unwrap().report = None;
    let status = status_of(&observation, tracker, Some(&status), moment(2));
    assert_eq!(
        conditions(&status)[5..],
        ["Importing=True ImportInProgress"]
    );
    let status = status_of(&idle, tracker, Some(&status), moment(3));
    assert_eq!(status.conditions.len(), 5);
}

#[test]
fn the_warning_has_the_most_urgent_reason_and_every_cause() {
    let mut observation = observed_zeo(Some(healthy_view()));
    observation.report_of(3).storage.inodes_low = true;
    observation.report_of(1).storage = StorageReport {
        pack_failure: Some("0x02 is missing".into()),
        tid_ahead_seconds: 3_600,
        ..StorageReport::default()
    };
    let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
    assert_eq!(conditions(&status)[5..], ["StorageWarning=True InodesLow"]);
    for cause in ["inodes are left on db-3", "0x02 is missing", "3600 s ahead"] {
        assert!(status.conditions[5].message.contains(cause), "{cause}");
    }
    assert!(status.phase.unwrap().contains("InodesLow"));
}

#[test]
fn users_that_the_primary_cannot_apply_make_the_cluster_unready() {
    let mut observation = observed(Some(healthy_view()));
    let desired = &mut observation.cluster.desired;
    desired.users = Some(Arc::new(Users {
        id: 3,
        ..Users::default()
    }));
    desired.declarations = Some(Arc::new(Declarations {
        is_spec_valid: true,
        ..Declarations::default()
    }));
    let full = UsersReport {
        failure: Some("the disk is full".into()),
        ..UsersReport::default()
    };
    for (report, cause) in [(None, "its image is too old"), (Some(full), "disk is full")] {
        observation.report_of(1).storage.users = report;
        let status = status_of(&observation, &mut Tracker::default(), None, moment(1));
        assert_eq!(conditions(&status)[0], "Ready=False UsersNotApplied");
        assert_eq!(status.phase.unwrap(), "Not ready: UsersNotApplied");
        assert!(status.why.unwrap().contains(cause), "{cause}");
    }
}

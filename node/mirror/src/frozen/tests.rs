use standby_control::mirror::{SOURCE_ACCESS_DENIED, SOURCE_CHANGED};
use tonic::Status;

use super::*;
use crate::connection::status_error;
use crate::source::skips_auth_when_frozen;

fn failed(status: &Status) -> Error {
    status_error("read from the source", status)
}

fn silence() -> Vec<Error> {
    vec![
        Error::new(SOURCE_UNREACHABLE, "cannot connect: Connection refused"),
        failed(&Status::deadline_exceeded("no answer within 10s")),
        failed(&Status::unavailable("no healthy upstream")),
    ]
}

#[test]
fn a_silent_source_is_stopped() {
    assert_eq!(check_stopped(silence()), Ok(()));
}

#[test]
fn a_source_with_one_member_that_answers_is_not_stopped() {
    for answer in [
        failed(&Status::invalid_argument(
            "etcdserver: authentication failed",
        )),
        failed(&Status::permission_denied("etcdserver: permission denied")),
        failed(&Status::unauthenticated("etcdserver: invalid auth token")),
        failed(&Status::unavailable("etcdserver: no leader")),
        Error::new(SOURCE_ACCESS_DENIED, "the source needs a tls.crt"),
        Error::new(SOURCE_CHANGED, "it has another cluster ID"),
    ] {
        let error = check_stopped([silence(), vec![answer.clone()]].concat()).unwrap_err();
        assert_eq!(error.reason, answer.reason);
        assert!(
            !is_freeze_lost(&error),
            "{error} must not abort the cutover"
        );
    }
}

#[test]
fn a_lost_freeze_outweighs_other_answers() {
    let lost = Error::new(CUTOVER_ABORTED, "it takes writes");
    let denied = Error::new(SOURCE_ACCESS_DENIED, "denied");
    let errors = vec![denied.clone(), lost.clone(), denied];
    assert_eq!(check_stopped(errors), Err(lost));
}

#[test]
fn a_freeze_removes_the_permission_checks_before_etcd_3_6() {
    let versions = ["3.4.16", "3.5.33", "3.6.0", "3.7.3", "3.40.0"];
    assert_eq!(
        versions.map(skips_auth_when_frozen),
        [true, true, false, false, false]
    );
}

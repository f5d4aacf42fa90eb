use super::*;

fn rejection(code: u16, reason: &str, message: &str) -> ApiError {
    let status = Status::failure(message, reason).with_code(code);
    ApiError::Kube {
        what: "apply Service db-rw".to_owned(),
        source: Box::new(kube::Error::Api(status.boxed())),
    }
}

#[test]
fn only_persistent_rejections_cause_an_event() {
    let message_for = |code, message| {
        intervention_event(&rejection(code, "test", message).into()).map(|event| event.message)
    };
    let expected = "cannot apply Service db-rw: exceeded quota";
    assert_eq!(
        message_for(403, "exceeded quota").as_deref(),
        Some(expected)
    );
    assert!(message_for(422, "is invalid").is_some());
    assert!(message_for(500, "failed calling webhook").is_some());
    for (code, message) in [(409, "changed"), (429, "too many"), (500, "no leader")] {
        assert_eq!(message_for(code, message), None);
    }
}

#[test]
fn failures_are_classified_for_the_reconciler() {
    for (code, reason, kind) in [
        (409, "Conflict", FailureKind::Conflict),
        (409, "AlreadyExists", FailureKind::Conflict),
        (404, "NotFound", FailureKind::NotFound),
        (403, "Forbidden", FailureKind::Rejected),
        (500, "InternalError", FailureKind::NoResponse),
    ] {
        assert_eq!(api_failure(rejection(code, reason, "")).kind, kind);
    }
    let timeout = api_failure(ApiError::Timeout {
        what: "record the view".into(),
        after: ms(2_000),
    });
    assert_eq!(timeout.kind, FailureKind::NoResponse);
    let reason = timeout.event.map(|event| event.reason);
    assert_eq!(reason, Some(EventReason::ApiServerSlow));
}

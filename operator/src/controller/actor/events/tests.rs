use super::*;
use crate::test_support::{failure, serve, serve_echo, server};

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

#[tokio::test]
async fn an_event_whose_name_is_taken_is_sent_again() {
    let (client, mut server) = server("default");
    let recorder = Recorder::new(client, "standby-operator".into());
    let event = events::Event {
        type_: events::EventType::Normal,
        reason: "Created".into(),
        note: Some("created db-1".into()),
        action: "Created".into(),
        secondary: None,
    };
    let cluster = ObjectReference::default();
    let api_server = async {
        serve(&mut server, 409, failure(409, "AlreadyExists")).await;
        serve_echo(&mut server).await.1
    };
    let (sent, stored) = tokio::join!(publish(&recorder, &event, &cluster), api_server);
    sent.unwrap();
    assert_eq!(stored["note"], "created db-1");
}

use super::*;

const HEARTBEAT: Micros = Micros::from_millis(100);

fn connected(heartbeat: Micros) -> Session {
    let mut session = Session::new(heartbeat);
    session.on_connected(Micros(0));
    session
}

#[test]
fn view_is_sent_before_step_down_and_a_ping_replaces_a_missing_view() {
    let mut session = connected(HEARTBEAT);
    let none = Commands::<&str>::default();
    assert_eq!(session.messages(&none), [(1, Command::Ping)]);
    let both = Commands {
        push: Some("view"),
        step_down: Some(Epoch(4)),
    };
    let expected = [
        (2, Command::PushView("view")),
        (3, Command::StepDown(Epoch(4))),
    ];
    assert_eq!(session.messages(&both), expected);
}

#[test]
fn only_the_answer_to_the_last_ping_counts_as_a_heartbeat() {
    let mut session = connected(HEARTBEAT);
    assert!(!session.on_report(0, Micros(0)).answers_last_ping);
    session.on_heartbeat::<()>(Micros(0));
    session.on_heartbeat::<()>(HEARTBEAT);
    assert!(!session.on_report(1, HEARTBEAT).answers_last_ping);
    assert!(session.on_report(2, HEARTBEAT).answers_last_ping);
}

#[test]
fn silent_session_times_out_but_not_within_two_heartbeats() {
    for (heartbeat_ms, timeout_ms) in [(100, NODE_SESSION_TIMEOUT_MS), (5_000, 10_000)] {
        let mut session = connected(Micros::from_millis(heartbeat_ms));
        let mut pings_at = |millis| session.on_heartbeat::<()>(Micros::from_millis(millis));
        assert!(pings_at(timeout_ms).is_some());
        assert!(pings_at(timeout_ms + 1).is_none());
    }
}

#[test]
fn reconnect_backoff_is_reset_by_a_report_and_not_by_connecting() {
    let mut session = Session::new(HEARTBEAT);
    for delay_ms in [20, 40, 80, 160, 320, 500, 500] {
        session.on_connected(Micros(0));
        assert_eq!(session.on_disconnected().as_millis(), delay_ms);
    }
    session.on_connected(Micros(0));
    session.on_report(1, Micros(0));
    assert_eq!(session.on_disconnected().as_millis(), NODE_RETRY_MIN_MS);
}

#[test]
fn refused_connection_is_an_immediate_loss_that_wakes_once() {
    let mut link = NodeLink::new(HEARTBEAT, Micros(0));
    let thresholds = Thresholds::default();
    assert!(link.lost_at(Micros(0), &thresholds).is_some());
    assert!(link.on_refused());
    assert!(!link.on_refused());
    let state = link.state(Micros(0), &thresholds);
    assert_eq!(state, Stream::Lost(Loss::Refused));
    assert_eq!(link.lost_at(Micros(0), &thresholds), None);
}

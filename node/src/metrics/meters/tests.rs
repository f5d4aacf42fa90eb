use standby_core::{Index, Micros};

use super::*;

#[test]
fn only_the_reply_to_the_timed_heartbeat_is_measured() {
    let meters = Meters::default();
    let follower = meters.round_trips.with_label_values(&["db-2"]);
    let timer = meters.heartbeat_timer();
    timer.state.lock().follower = Some(follower.clone());
    let send = |epoch, sequence| {
        timer.sent(&Message::Heartbeat {
            epoch: Epoch(epoch),
            sequence,
            commit: Index(0),
            stuck: Micros(0),
            age: Micros(0),
        });
    };
    let samples_after_reply = |epoch, sequence| {
        timer.received(&Message::HeartbeatReply {
            epoch: Epoch(epoch),
            sequence,
            durable: Index(0),
        });
        follower.get_sample_count()
    };

    // On a slow link, several heartbeats are in flight.
    send(1, 1);
    send(1, 2);
    assert_eq!(samples_after_reply(1, 1), 1);
    send(1, 3);
    assert_eq!(samples_after_reply(1, 2), 1);
    assert_eq!(samples_after_reply(1, 3), 2);

    // An unanswered heartbeat does not stop the timing, in the same epoch or the next.
    send(1, 4);
    send(1, 5);
    assert_eq!(samples_after_reply(1, 5), 2);
    send(1, 6);
    send(2, 1);
    assert_eq!(samples_after_reply(2, 1), 3);
}

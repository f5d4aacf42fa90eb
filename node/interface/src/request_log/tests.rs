use std::sync::mpsc::channel;

use super::*;

fn dropped(log: &RequestLog, kind: &str) -> u64 {
    log.dropped.with_label_values(&[kind]).get()
}

#[test]
fn a_blocked_output_drops_lines_instead_of_blocking() {
    let log = RequestLog::start();
    let mut now = Instant::now();
    let ((unblock, blocked), (entered, is_writing)) = (channel::<()>(), channel());
    log.write(Kind::Auth, now, || {
        move || {
            entered.send(()).unwrap();
            blocked.recv().unwrap();
        }
    });
    is_writing.recv().unwrap();
    let (written, lines) = channel();
    for _ in 0..REQUEST_LOG_QUEUE_LINES + 5 {
        now += REQUEST_LOG_WINDOW;
        let written = written.clone();
        log.write(Kind::Auth, now, || move || written.send(()).unwrap());
    }
    assert_eq!(dropped(&log, "auth"), 5);
    unblock.send(()).unwrap();
    drop(written);
    assert_eq!(lines.iter().count(), REQUEST_LOG_QUEUE_LINES);
}

#[test]
fn a_flood_of_one_kind_displaces_no_other() {
    let log = RequestLog::start();
    let now = Instant::now();
    for _ in 0..5_000 {
        log.write(Kind::Slow, now, || || {});
    }
    log.write(Kind::Deletion, now, || || {});
    log.write(Kind::Slow, now + REQUEST_LOG_WINDOW, || || {});
    assert_eq!(dropped(&log, "slow"), 4_990);
    assert_eq!(dropped(&log, "deletion"), 0);
}

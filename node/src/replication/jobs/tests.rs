use super::*;

#[test]
fn jobs_arrive_in_order_until_the_queue_closes() {
    let (sender, mut jobs) = jobs().expect("create a queue");
    sender.send(1).expect("the receiver exists");
    sender.send(2).expect("the receiver exists");
    let timeout = Duration::from_mins(1);
    assert_eq!(jobs.next_within(timeout), Ok(Some(1)));
    assert_eq!(jobs.take(), Some(2));
    assert_eq!(jobs.take(), None);
    assert_eq!(jobs.next_within(Duration::ZERO), Ok(None));
    drop(sender);
    assert_eq!(jobs.next_within(timeout), Err(Closed));
}

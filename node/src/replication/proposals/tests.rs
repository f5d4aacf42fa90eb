use super::*;

#[test]
fn only_the_first_queued_command_wakes_the_driver() {
    let proposals = Proposals::<()>::default();
    let proposal = || (Bytes::new(), tokio::sync::oneshot::channel().0);
    assert!(proposals.add(proposal()));
    assert!(!proposals.add(proposal()));
    assert_eq!(proposals.take().len(), 2);
    assert!(proposals.add(proposal()));
}

#[test]
fn abandoned_commands_are_pruned() {
    let proposals = Proposals::<()>::default();
    let (reply, _waits) = tokio::sync::oneshot::channel();
    let abandoned = tokio::sync::oneshot::channel().0;
    let must_wake = [reply, abandoned].map(|reply| proposals.add((Bytes::new(), reply)));
    assert_eq!(must_wake, [true, false]);
    proposals.prune_abandoned();
    assert_eq!(proposals.take().len(), 1);
}

#[test]
fn forwarded_commands_stay_queued_until_they_fill_a_batch() {
    let proposals = Proposals::<()>::default();
    for taken in [0, 0, 3] {
        let _ = proposals.add_forwarded((Bytes::new(), tokio::sync::oneshot::channel().0), false);
        assert_eq!(proposals.take_forwarded(3).len(), taken);
    }
}

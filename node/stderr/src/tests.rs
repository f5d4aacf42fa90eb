use std::io::{BufRead as _, BufReader};

use super::*;

#[test]
fn lines_are_dropped_while_nobody_reads_and_written_again_afterwards() {
    let (reader, writer) = io::pipe().unwrap();
    let queue = Queue::start(writer);
    let line = [&[b'x'; 1023][..], b"\n"].concat();
    let total = 4 * QUEUE_BYTES / line.len();
    (0..total).for_each(|_| queue.write(&line));
    let dropped = usize::try_from(queue.state.lock().dropped).unwrap();
    assert!(dropped > total / 2, "{dropped} of {total}");

    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    assert!(
        lines
            .by_ref()
            .take(total - dropped)
            .all(|read| read.len() == 1023)
    );
    queue.write(b"last\n");
    assert_eq!(lines.next().unwrap(), "last");
}

#[test]
fn a_line_that_cannot_be_written_is_counted() {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    let queue = Queue::start(writer);
    queue.write(b"lost\n");
    let mut state = queue.state.lock();
    queue
        .finished
        .wait_while(&mut state, |state| state.finished == 0);
    assert_eq!(state.dropped, 1);
}

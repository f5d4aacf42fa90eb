//! Tests of the running apply thread, with the test in the driver's place.

use parking_lot::Mutex;
use standby_core::Epoch;
use standby_store::log::{Log, LogOptions};

use super::*;
use crate::replication::jobs;
use crate::tests::machine::{Machine, Store};

const TIMEOUT: Duration = Duration::from_mins(1);

/// An apply thread on a log of three entries, which it has been asked to apply.
struct Running {
    store: Arc<Mutex<Store>>,
    shared: Arc<Shared>,
    jobs: UnboundedSender<ApplyJob<()>>,
    inbox: Jobs<Command>,
    _resources: (tempfile::TempDir, tokio::runtime::Runtime),
}

fn at(index: u64) -> Position {
    Position::new(Epoch(1), Index(index))
}

fn start(store: Store) -> Running {
    start_with_entries_of(store, 1)
}

fn start_with_entries_of(store: Store, payload_bytes: u64) -> Running {
    start_on_disk(store, payload_bytes, u64::MAX)
}

fn start_on_disk(store: Store, payload_bytes: u64, free_bytes: u64) -> Running {
    let payload = bytes::Bytes::from(vec![0; payload_bytes.try_into().expect("it fits")]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let options = LogOptions {
        segment_bytes: (3 * payload_bytes + (16 << 10)).next_multiple_of(4_096),
        preallocate: false,
        ..LogOptions::default()
    };
    let (mut writer, log, _) = Log::open(dir.path(), options).expect("open a new log");
    let entries = [1, 2, 3].map(|index| Entry::data(at(index), payload.clone()));
    writer.append(&entries).expect("append the entries");
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("create a runtime");
    let store = Arc::new(Mutex::new(store));
    let shared = Arc::new(Shared::new(Index(0)));
    shared.disk.free_bytes.store(free_bytes, Ordering::Relaxed);
    let (driver, inbox) = jobs().expect("create a queue");
    let (sender, queue) = jobs().expect("create a queue");
    let thread = ApplyThread {
        machine: Machine::open(&store),
        last_at_start: at(3),
        log,
        jobs: queue,
        driver,
        log_jobs: tokio::sync::mpsc::unbounded_channel().0,
        shared: Arc::clone(&shared),
        servers: runtime.handle().clone(),
    };
    std::thread::spawn(move || thread.run());
    let running = Running {
        store,
        shared,
        jobs: sender,
        inbox,
        _resources: (dir, runtime),
    };
    running.send(ApplyJob::Apply {
        through: Index(3),
        waiters: Vec::new(),
        awaited: true,
    });
    running
}

impl Running {
    fn send(&self, job: ApplyJob<()>) {
        assert!(self.jobs.send(job).is_ok(), "the thread is running");
    }

    fn read(&self) -> oneshot::Receiver<Result<(), ReplicationError>> {
        let (reply, answer) = oneshot::channel();
        self.send(ApplyJob::Reads(vec![reply]));
        answer
    }

    fn next_checkpoint(&mut self) -> Index {
        match self.inbox.next_within(TIMEOUT) {
            Ok(Some(Command::Notification(Notification::Checkpoint(index)))) => index,
            _ => panic!("no checkpoint was published"),
        }
    }
}

#[test]
fn entry_applied_in_steps_is_passed_again() {
    let running = start(Store {
        steps: 5,
        ..Store::default()
    });
    assert_eq!(running.read().blocking_recv(), Ok(Ok(())));
    assert_eq!(running.shared.applied(), Index(3));
    assert_eq!(running.store.lock().steps_taken, 10, "two batches");
}

#[test]
fn shutdown_does_not_wait_for_a_large_entry_but_reads_do() {
    let running = start(Store {
        steps: usize::MAX,
        ..Store::default()
    });
    let mut read = running.read();
    let (done, closed) = crossbeam_channel::bounded(1);
    running.send(ApplyJob::Close(done));
    assert_eq!(closed.recv_timeout(TIMEOUT), Ok(()));
    assert_eq!(running.store.lock().checkpoints, 1);
    assert!(read.try_recv().is_err(), "the entry is not applied yet");
    running.store.lock().steps = 0;
    assert_eq!(read.blocking_recv(), Ok(Ok(())));
}

#[test]
fn background_checkpoint_is_published_while_idle() {
    let mut running = start(Store {
        background: Some(at(1)),
        ..Store::default()
    });
    assert_eq!(running.next_checkpoint(), Index(1));
    assert_eq!(running.read().blocking_recv(), Ok(Ok(())));
    running.store.lock().background = Some(at(3));
    while running.next_checkpoint() != Index(3) {}
    assert_eq!(running.shared.checkpoint(), Index(3));
    assert_eq!(running.store.lock().checkpoints, 0);
}

#[test]
fn cleanup_finishes_while_idle() {
    let running = start(Store::default());
    assert_eq!(running.read().blocking_recv(), Ok(Ok(())));
    running.store.lock().cleanups = 3;
    let begin = Instant::now();
    while running.store.lock().cleanups > 0 {
        assert!(begin.elapsed() < TIMEOUT, "the cleanup did not finish");
        std::thread::sleep(Duration::from_millis(CLEANUP_STEP_MS));
    }
}

#[test]
fn flushed_position_replaces_a_checkpoint_if_it_is_new() {
    for (flushed, published, checkpoints) in [(2, 2, 0), (0, 3, 1)] {
        let store = Store {
            flushed: Some(at(flushed)),
            ..Store::default()
        };
        let mut running = start_with_entries_of(store, CHECKPOINT_EVERY_BYTES / 3 + 1);
        assert_eq!(running.next_checkpoint(), Index(published));
        assert_eq!(running.store.lock().checkpoints, checkpoints);
    }
}

#[test]
fn no_checkpoint_is_attempted_on_a_completely_full_disk() {
    let running = start(Store::default());
    assert_eq!(running.read().blocking_recv(), Ok(Ok(())));
    running.shared.disk.free_bytes.store(0, Ordering::Relaxed);
    let (done, closed) = crossbeam_channel::bounded(1);
    running.send(ApplyJob::Close(done));
    assert_eq!(closed.recv_timeout(TIMEOUT), Ok(()));
    assert_eq!(running.store.lock().checkpoints, 0);
}

#[test]
fn snapshot_that_cannot_be_opened_fails_only_its_request() {
    let running = start(Store {
        is_unreadable: true,
        ..Store::default()
    });
    let (reply, source) = oneshot::channel();
    running.send(ApplyJob::Snapshot(SnapshotRequest {
        at_least: Index(3),
        cursor: bytes::Bytes::new(),
        reply,
    }));
    assert!(source.blocking_recv().is_err());
    assert_eq!(running.read().blocking_recv(), Ok(Ok(())));
}

#[test]
fn replay_that_would_fill_the_disk_waits_for_space() {
    let mut running = start_on_disk(Store::default(), 6 << 20, 9 << 20);
    assert_eq!(running.next_checkpoint(), Index(0));
    // Only time can show that this wait is not the short one.
    std::thread::sleep(Duration::from_millis(2 * REPLAY_SPACE_WAIT_MS));
    assert_eq!(running.shared.applied(), Index(0));
    running
        .shared
        .disk
        .free_bytes
        .store(u64::MAX, Ordering::Relaxed);
    assert_eq!(running.read().blocking_recv(), Ok(Ok(())));
    assert_eq!(running.shared.applied(), Index(3));
}

//! Log thread tests, on a temporary volume.

use super::*;
use std::io;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use standby_core::{ClusterId, Epoch, NodeId, View};
use standby_store::disk::{DirectoryDisk, Disk, DiskFile};
use standby_store::log::{Log, LogOptions};

struct Fixture {
    thread: LogThread,
    inbox: Jobs<Command>,
    dir: tempfile::TempDir,
    full: Arc<AtomicBool>,
}

/// A directory in which creating a file fails while `full` is set.
struct SmallDisk {
    inner: DirectoryDisk,
    full: Arc<AtomicBool>,
}

impl Disk for SmallDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        if self.full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.inner.create(name)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.inner.open(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.inner.sync_dir()
    }
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let volume = Volume::open(dir.path(), "a").expect("open a new volume");
    let options = LogOptions {
        segment_bytes: 16 << 10,
        preallocate: false,
        ..LogOptions::default()
    };
    let full = Arc::new(AtomicBool::new(false));
    let disk = SmallDisk {
        inner: DirectoryDisk::open(&volume.log_dir()).expect("open the log directory"),
        full: Arc::clone(&full),
    };
    let (log, _, _) = Log::open_on(Arc::new(disk), options).expect("open a new log");
    let (driver, inbox) = crate::replication::jobs().expect("create a queue");
    let (_, jobs) = crate::replication::jobs().expect("create a queue");
    let thread = LogThread {
        log,
        volume,
        stored: None,
        jobs,
        driver,
        shared: Arc::new(Shared::new(Index(0))),
    };
    Fixture {
        thread,
        inbox,
        dir,
        full,
    }
}

fn view(epoch: u64) -> View {
    View {
        epoch: Epoch(epoch),
        ..View::first(ClusterId("c".into()), NodeId::new("a", "1"))
    }
}

fn stored(epoch: u64) -> StoredView {
    StoredView {
        view: view(epoch),
        peers: Vec::new(),
        client_url: "http://before".into(),
    }
}

#[test]
fn storing_addresses_keeps_the_latest_view() {
    let Fixture {
        mut thread,
        mut inbox,
        dir,
        ..
    } = fixture();
    thread.run_job(LogJob::StoreView(stored(1)));
    // The addresses arrived while the driver was in epoch 1 and epoch 2 was being stored.
    thread.run_job(LogJob::StoreView(stored(2)));
    thread.run_job(LogJob::StoreAddresses {
        peers: Vec::new(),
        client_url: "http://after".into(),
    });
    let notification = std::iter::from_fn(|| inbox.take()).count();
    assert_eq!(
        notification, 2,
        "storing addresses does not notify the driver"
    );
    drop(thread);
    let volume = Volume::open(dir.path(), "a").expect("reopen the volume");
    let found = volume
        .load_view()
        .expect("load the view")
        .expect("present on disk");
    assert_eq!(found.view.epoch, Epoch(2));
    assert_eq!(found.client_url, "http://after");
}

#[test]
#[should_panic(expected = "V2")]
fn storing_an_earlier_view_panics() {
    let mut fixture = fixture();
    fixture.thread.run_job(LogJob::StoreView(stored(2)));
    fixture.thread.run_job(LogJob::StoreView(stored(1)));
}

fn entry(index: u64, bytes: usize) -> Vec<Entry> {
    let position = Position::new(Epoch(1), Index(index));
    vec![Entry::data(position, Bytes::from(vec![7; bytes]))]
}

fn durable(inbox: &mut Jobs<Command>) -> Index {
    let limit = Duration::from_mins(1);
    match inbox.next_within(limit).expect("the thread is running") {
        Some(Command::Input(Input::Durable(position))) => position.index,
        _ => panic!("expected Input::Durable"),
    }
}

#[test]
fn append_waits_for_disk_space_and_reports_a_full_disk() {
    let Fixture {
        mut thread,
        mut inbox,
        full,
        dir,
    } = fixture();
    let shared = Arc::clone(&thread.shared);
    full.store(true, Ordering::Relaxed);
    let working = std::thread::spawn(move || {
        thread.append(entry(1, 5_000));
        thread.append(entry(2, 5_000));
        thread
    });
    assert_eq!(durable(&mut inbox), Index(1));
    // The operator is notified, and the earlier append is reported again when the wait starts.
    let notification = inbox.next_within(Duration::from_mins(1));
    let notification = notification.expect("the thread is running");
    assert!(matches!(
        notification,
        Some(Command::Notification(Notification::ReportNow))
    ));
    assert_eq!(durable(&mut inbox), Index(1));
    assert!(shared.log.awaits_space.load(Ordering::Relaxed));
    assert!(shared.disk.is_full.load(Ordering::Relaxed));
    full.store(false, Ordering::Relaxed);
    assert_eq!(durable(&mut inbox), Index(2));
    drop(working.join().expect("the thread resumes"));
    assert!(!shared.log.awaits_space.load(Ordering::Relaxed));
    drop(dir);
}

/// A log of three entries, one per segment, all checkpointed.
fn checkpointed() -> Fixture {
    let mut fixture = fixture();
    for index in 1..=3 {
        fixture.thread.append(entry(index, 5_000));
        assert_eq!(durable(&mut fixture.inbox), Index(index));
    }
    fixture.thread.shared.set_checkpoint(Index(3));
    fixture
}

#[test]
fn full_log_releases_checkpointed_entries_before_waiting() {
    let Fixture {
        mut thread,
        mut inbox,
        full,
        dir,
    } = checkpointed();
    full.store(true, Ordering::Relaxed);
    let working = std::thread::spawn(move || {
        thread.append(entry(4, 5_000));
        thread
    });
    let released = inbox.next_within(Duration::from_mins(1));
    let released = released.expect("the thread is running");
    assert!(
        matches!(released, Some(Command::Input(Input::Released(Index(2))))),
        "the log waited although it could release a segment"
    );
    assert_eq!(durable(&mut inbox), Index(4));
    drop(working.join().expect("the thread resumes"));
    drop(dir);
}

#[test]
fn no_log_is_retained_while_the_disk_is_full() {
    let Fixture {
        mut thread, dir, ..
    } = checkpointed();
    let plenty = 1 << 30;
    thread.release(Index(3), Index(3), plenty);
    assert_eq!(thread.log.base().index, Index(0));
    thread.shared.disk.is_full.store(true, Ordering::Relaxed);
    thread.release(Index(3), Index(3), plenty);
    assert_eq!(thread.log.base().index, Index(2));
    drop(dir);
}

#[test]
fn only_the_excess_over_the_retention_is_released() {
    let Fixture {
        mut thread, dir, ..
    } = checkpointed();
    let all = thread.log.disk_bytes();
    thread.release(Index(3), Index(3), all - 1);
    assert_eq!(thread.log.base().index, Index(1));
    thread.release(Index(3), Index(3), 0);
    assert_eq!(thread.log.base().index, Index(2));
    drop(dir);
}

#[test]
fn log_is_kept_for_a_lagging_follower_while_space_allows() {
    let Fixture {
        mut thread, dir, ..
    } = checkpointed();
    thread.shared.disk.free_bytes.store(100, Ordering::Relaxed);
    thread.shared.disk.total_bytes.store(200, Ordering::Relaxed);
    thread.release(Index(3), Index(0), 0);
    assert_eq!(thread.log.base().index, Index(0));
    thread.shared.disk.free_bytes.store(50, Ordering::Relaxed);
    thread.release(Index(3), Index(0), 0);
    assert_eq!(thread.log.base().index, Index(2));
    drop(dir);
}

#[test]
fn marking_and_releasing_a_damaged_log_is_not_fatal() {
    let Fixture {
        mut thread, dir, ..
    } = fixture();
    thread.append(entry(1, 100));
    thread.append(entry(2, 100));
    thread.mark();
    drop(thread.log);
    let log_dir = thread.volume.log_dir();
    let segment = std::fs::read_dir(&log_dir)
        .expect("present on disk")
        .map(|file| file.expect("list the directory").path())
        .find(|path| path.extension().is_some_and(|kind| kind == "segment"))
        .expect("a segment exists");
    let mut bytes = std::fs::read(&segment).expect("read the segment");
    let first = usize::try_from(standby_store::log::FRAMES_START).expect("fits a usize");
    bytes[first + 60] ^= 1;
    std::fs::write(&segment, bytes).expect("write the segment");
    let (log, _, found) = Log::open(&log_dir, LogOptions::default()).expect("reopen the log");
    assert!(found.damaged.is_some());
    thread.log = log;
    thread.mark();
    thread.release(Index(1), Index(1), 0);
    drop(dir);
}

#[test]
fn level_is_published_only_once_it_is_stored_with_a_view() {
    let Fixture {
        mut thread, dir, ..
    } = fixture();
    thread.take(LogJob::RaiseLevel(6));
    assert_eq!(thread.shared.level(), 5, "there is no view yet");
    thread.take(LogJob::StoreView(stored(1)));
    assert_eq!(thread.shared.level(), 6);
    thread.take(LogJob::RaiseLevel(7));
    thread.take(LogJob::RaiseLevel(6));
    assert_eq!(thread.shared.level(), 7);
    let build = |level_max| crate::replication::Capabilities { level_max };
    let load = |level_max| crate::state::recovery::load_level(&thread.volume, &build(level_max));
    assert_eq!(load(7).ok(), Some(7));
    let refusal = format!("{:#}", load(6).expect_err("the build is too old"));
    assert!(refusal.contains("format level 7"), "{refusal}");
    drop(dir);
}

//! Tests of what the driver publishes between commands.

use bytes::Bytes;
use futures::FutureExt as _;
use standby_core::{ClusterId, Epoch};
use standby_core::{Entry, Hello, LogOutline, Loss, Message, Position, ViewChange};
use standby_interface::{Role, Writer as _};
use standby_store::log::{Log, LogOptions, LogReader};
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::oneshot;

use super::*;
use crate::limits::BULK_APPLY_LAG_BYTES;
use crate::replication::{NodeWriter, Notification};
use crate::tests::empty_replica;

/// A driver without worker threads. Its jobs are dropped, and the test supplies the completions.
fn driver(dir: &std::path::Path) -> Driver<()> {
    let (_, reader, _) = Log::open(dir, LogOptions::default()).expect("open a new log");
    driver_on(reader)
}

fn driver_on(reader: LogReader) -> Driver<()> {
    let clock = Clock::start();
    let role = RoleInfo {
        role: Role::Unassigned,
        epoch: Epoch(0),
        primary: None,
        primary_alive: false,
    };
    Driver::new(DriverParts {
        // Started long enough ago for any earlier lease to have expired.
        replica: empty_replica(),
        inbox: unbounded_channel().1,
        proposals: Arc::default(),
        log_jobs: unbounded_channel().0,
        apply_jobs: unbounded_channel().0,
        tail: Arc::new(Tail::new(reader, None)),
        shared: Arc::new(Shared::new(Index(0))),
        clock,
        role: watch::Sender::new(role),
        view: watch::Sender::new(None),
        follow: watch::Sender::new(None),
        addresses: watch::Sender::new((Vec::new(), String::new())),
        changed: watch::Sender::new(0),
        retain_bytes: 0,
        hold_clients: Box::new(|| {}),
        has_space_for: Box::new(|_, _| true),
    })
}

impl Driver<()> {
    fn adopt(&mut self, view: &View) {
        self.take(Command::Input(Input::View {
            view: view.clone(),
            await_nodes: BTreeSet::new(),
            previous_stopped: true,
        }));
        self.take(Command::Input(Input::ViewStored(view.epoch)));
        self.process_outputs();
    }

    fn sync_log(&mut self) {
        let last = self.parts.replica.log().last();
        self.take(Command::Input(Input::Durable(last)));
    }

    fn leased_read(&self) -> Option<Index> {
        self.parts.shared.leased_read(self.parts.clock.now())
    }
}

#[test]
fn status_query_grants_no_lease_before_the_commit_index_is_published() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut driver = driver(dir.path());
    let first = View::first(ClusterId("c".into()), NodeId::new("a", "1"));
    driver.adopt(&first);
    driver.sync_log();
    driver.process_outputs();
    let alone = first.go_alone();
    assert_eq!(first.check_successor(&alone), Ok(ViewChange::WentAlone));
    driver.adopt(&alone);
    assert_eq!(driver.leased_read(), None);
    driver.sync_log();
    let (reply, _status) = oneshot::channel();
    driver.take(Command::Status(reply));
    assert_eq!(
        driver.leased_read(),
        None,
        "the commit index is not published yet"
    );
    driver.process_outputs();
    let last = driver.parts.replica.log().last().index;
    assert_eq!(driver.leased_read(), Some(last));
}

fn first_view() -> View {
    View::first(ClusterId("c".into()), NodeId::new("a", "1"))
}

#[test]
fn committed_ordered_command_is_applied_without_delay() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut driver = driver(dir.path());
    let (apply_jobs, mut jobs) = unbounded_channel();
    driver.parts.apply_jobs = apply_jobs;
    driver.adopt(&first_view());
    driver.adopt(&first_view().go_alone());
    let (wake, _inbox) = unbounded_channel();
    let writer = NodeWriter::open(&driver.parts.shared, &wake).expect("the node is primary");
    writer.submit("a".into()).expect("the writer is open");
    driver.propose();
    driver.sync_log();
    driver.process_outputs();
    let job = jobs.try_recv();
    assert!(matches!(job, Ok(ApplyJob::Apply { awaited: true, .. })));
}

#[test]
fn proven_read_involves_the_apply_thread_only_if_its_index_is_not_applied() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut driver = driver(dir.path());
    driver.adopt(&first_view());
    driver.adopt(&first_view().go_alone());
    driver.sync_log();
    driver.process_outputs();
    let (apply_jobs, mut jobs) = unbounded_channel();
    driver.parts.apply_jobs = apply_jobs;
    for (applied, is_answered) in [(1, false), (2, true)] {
        driver.parts.shared.set_applied(Index(applied));
        let (reply, mut answer) = oneshot::channel();
        driver.take(Command::Read(reply));
        driver.process_outputs();
        assert_eq!(answer.try_recv() == Ok(Ok(())), is_answered);
        let is_queued = matches!(jobs.try_recv(), Ok(ApplyJob::Reads(_)));
        assert_eq!(is_queued, !is_answered);
    }
}

#[test]
fn forced_promotion_of_the_same_node_closes_its_writer() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut driver = driver(dir.path());
    driver.adopt(&first_view());
    let (wake, _inbox) = unbounded_channel();
    let writer = NodeWriter::open(&driver.parts.shared, &wake).expect("the node is primary");
    let mut forced = first_view().promote(NodeId::new("a", "1"));
    let epoch = forced.epoch;
    forced.loss = Some(Loss { epoch, total: 7 });
    driver.adopt(&forced);
    assert_eq!(writer.closed().now_or_never(), Some(()));
    assert!(NodeWriter::open(&driver.parts.shared, &wake).is_ok());
}

#[test]
fn bulk_data_waits_while_the_primary_or_its_standby_has_much_to_apply() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (mut log, reader, _) = Log::open(dir.path(), LogOptions::default()).expect("a new log");
    let payload = Bytes::from(vec![0; 1 << 20]);
    let last = (BULK_APPLY_LAG_BYTES >> 20) + 1;
    for index in 1..=last {
        let entry = Entry::data(Position::new(Epoch(1), Index(index)), payload.clone());
        log.append(&[entry]).expect("append an entry");
    }
    let mut driver = driver_on(reader);
    let standby = NodeId::new("b", "2");
    let session = SessionId(1);
    let view = first_view().with_synchronous([standby.clone()].into());
    driver.adopt(&first_view());
    driver.adopt(&view);
    let hello = Message::Hello(Hello {
        cluster_id: view.cluster_id.clone(),
        node: standby,
        view: Some(view),
        log: LogOutline::EMPTY,
        commit: Index(0),
        damaged: false,
        attempt: 1,
    });
    driver.take(Command::Input(Input::Accepted(session)));
    driver.take(Command::Input(Input::Message(session, hello)));
    let (wake, _inbox) = unbounded_channel();
    let writer = NodeWriter::open(&driver.parts.shared, &wake).expect("the node is primary");
    for (own, theirs, granted) in [(last, 0, false), (0, last, false), (last, 2, true)] {
        driver.parts.shared.set_applied(Index(own));
        driver.notification(Notification::PeerApplied(session, Index(theirs)));
        driver.publishing.due = Micros(0);
        driver.process_outputs();
        let capacity = writer.bulk_capacity(1).now_or_never();
        assert_eq!(capacity.is_some(), granted, "{own} and {theirs} applied");
    }
}

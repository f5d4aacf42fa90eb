//! Tests of what the driver publishes between commands.

use standby_core::replica::{Start, Timing};
use standby_core::{ClusterId, Epoch};
use standby_core::{LogOutline, ViewChange};
use standby_interface::Role;
use standby_store::log::{Log, LogOptions};
use tokio::sync::mpsc::unbounded_channel;

use super::*;

/// A driver without worker threads. Its jobs are dropped, and the test supplies the completions.
fn driver(dir: &std::path::Path) -> Driver<()> {
    let (_, reader, _) = Log::open(dir, LogOptions::default()).expect("open a new log");
    let clock = Clock::start();
    let start = Start {
        cluster_id: ClusterId("c".into()),
        node: NodeId::new("a", "1"),
        run: "run".into(),
        view: None,
        log: LogOutline::EMPTY,
        applied: Index(0),
        refusal: None,
        timing: Timing::default(),
    };
    let role = RoleInfo {
        role: Role::Unassigned,
        epoch: Epoch(0),
        primary: None,
        primary_alive: false,
    };
    Driver::new(DriverParts {
        // Started long enough ago for any earlier lease to have expired.
        replica: Replica::new(start, Micros(0)),
        inbox: unbounded_channel().1,
        proposals: Arc::default(),
        log_jobs: unbounded_channel().0,
        apply_jobs: unbounded_channel().0,
        tail: Arc::new(Tail::new(reader)),
        shared: Arc::new(Shared::new(Index(0))),
        clock,
        role: watch::Sender::new(role),
        view: watch::Sender::new(None),
        follow: watch::Sender::new(None),
        addresses: watch::Sender::new((Vec::new(), String::new())),
        changed: watch::Sender::new(0),
        retain_bytes: 0,
        hold_clients: Box::new(|| {}),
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

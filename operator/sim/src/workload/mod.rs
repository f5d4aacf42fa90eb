//! What a client protocol adds to the simulation: its state machine, the server on top of it,
//! clients, and an oracle that checks what they observe.

pub mod etcd;
pub mod zeo;

use std::fmt::Debug;

use standby_core::replica::RoleKind;
use standby_core::{Entry, Index, Position};
use standby_interface::StateMachine;

use crate::mutant::AnyMutant;
use crate::net::ConnId;
use crate::profile::Profile;
use crate::report::Report;
use crate::rng::Rng;
use crate::world::{Command, ProcRef, Process, World};

/// The result of applying an entry.
pub type Outcome<W> = <<W as Workload>::Machine as StateMachine>::Outcome;

/// A client protocol under simulation. The value holds the clients and the oracle, and is stored in
/// [`World::workload`]. Hooks take the whole world, because they send packets and step nodes.
pub trait Workload: Sized + 'static {
    /// The value of `spec.interface`.
    const INTERFACE: &'static str;
    /// The oracle can follow a loss of acknowledged writes; see [`Workload::on_writes_lost`].
    const SURVIVES_DATA_LOSS: bool = false;

    /// The real state machine.
    type Machine: StateMachine;
    /// The rest of a node's state that belongs to the protocol.
    type Server;
    /// The state machine's data on a volume.
    type Image: Clone + Debug + Default;
    type Event: WorkloadEvent;
    /// Identifies a write until it is applied or fails.
    type Write;
    /// A read that waits for proof of primacy.
    type Read;

    fn new(profile: &Profile, mutant: Option<AnyMutant>, rng: &mut Rng) -> Self;

    /// Opens the state of a starting process.
    fn open(&self, image: &Self::Image) -> (Self::Machine, Self::Server);

    /// Makes the applied state durable, and returns what the volume then holds.
    fn checkpoint(process: &mut Process<Self>) -> Self::Image;

    /// What an exiting process leaves on its volume, and the last entry applied to it. `None`
    /// leaves the volume at its last checkpoint.
    fn image_at_exit(process: &Process<Self>, exit: Exit) -> Option<(Position, Self::Image)>;

    /// Schedules the workload's first events, apart from [`Workload::step_client`].
    fn start(world: &mut World<Self>);

    /// Lets a client send its next request.
    fn step_client(world: &mut World<Self>, client: usize);

    fn on_event(world: &mut World<Self>, event: Self::Event);

    /// Runs a node's periodic work.
    fn on_tick(world: &mut World<Self>, proc: ProcRef);

    /// Applies a newly committed entry to the oracle, and compares the node's outcome with it.
    fn on_committed(
        world: &mut World<Self>,
        entry: &Entry,
        outcome: &Outcome<Self>,
    ) -> Result<(), String>;

    /// A write of this node was applied, or failed.
    fn on_written(
        world: &mut World<Self>,
        proc: ProcRef,
        write: Self::Write,
        result: Result<Outcome<Self>, RequestError>,
    );

    /// A read has its proof of primacy, or was refused.
    fn on_read(world: &mut World<Self>, proc: ProcRef, read: Self::Read, proven: bool);

    /// A node applied a batch of entries.
    fn on_applied(world: &mut World<Self>, proc: ProcRef);

    /// A node installed a snapshot, or suspended an interrupted one.
    fn on_restored(world: &mut World<Self>, proc: ProcRef);

    fn on_role_changed(world: &mut World<Self>, proc: ProcRef, role: RoleKind);

    /// A command arrives on a control session. A server that quiesces delays a step-down.
    fn on_command(world: &mut World<Self>, proc: ProcRef, conn: ConnId, command: Command) {
        world.on_command(proc, conn, command);
    }

    /// A process is about to exit on a running host, whose kernel resets its connections.
    fn on_exit(world: &mut World<Self>, proc: ProcRef);

    /// All nodes have exited, and the committed entries after `kept` are lost for good.
    fn on_writes_lost(_world: &mut World<Self>, _kept: Index) {}

    /// Whether nothing is in transit that [`Workload::finish`] expects the clients to have.
    fn is_quiescent(world: &World<Self>) -> bool;

    /// Runs the final checks, after writes have stopped and all nodes have converged.
    fn finish(world: &mut World<Self>);

    /// Adds the oracle's statistics to the report of a finished run.
    fn summarize(&self, _report: &mut Report) {}
}

/// An event that only the workload understands.
pub trait WorkloadEvent: Debug {
    /// Encodes the event's kind and subject for the trace hash.
    fn kind(&self) -> u64;

    /// The node that handles the event, which is deferred while that node is paused.
    fn recipient(&self) -> Option<ProcRef>;
}

/// What happens to the unsynced writes of an exiting process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    KeepsPageCache,
    LosesPageCache,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The node is not the primary. The request had no effect.
    NotPrimary,
    /// The request was refused for another reason and had no effect.
    Refused,
    /// The request may or may not have taken effect.
    Unknown,
}

/// What faults and scenarios control about the clients of any workload.
#[derive(Debug, Default)]
pub struct Clients {
    /// The IP address behind the read-write Service, as the clients' hosts see it.
    pub service: Option<u32>,
    /// Clients send no new requests.
    pub stopped: bool,
    /// The address of a deposed primary. While set, half of the clients keep their connection and
    /// only read. The others reconnect for every request and avoid this address.
    pub deposed_primary: Option<u32>,
}

/// Whether a client is in the half that stays connected to a [`Clients::deposed_primary`].
fn keeps_connection(client: usize) -> bool {
    client.is_multiple_of(2)
}

impl<W: Workload> World<W> {
    /// A random running node.
    pub fn any_node(&mut self) -> Option<ProcRef> {
        let running: Vec<ProcRef> = self.running().map(|(proc, _)| proc).collect();
        (!running.is_empty()).then(|| running[self.rng.index(running.len())])
    }

    /// The node that a client reaches through the read-write Service now.
    fn node_behind_service(&self, client: usize) -> Option<ProcRef> {
        let avoided = self.avoided_address(client);
        let ip = self.clients.service.filter(|ip| Some(*ip) != avoided)?;
        let (proc, process) = self.running().find(|(_, process)| process.ip == ip)?;
        let reached = self.net.reaches(self.client_site(), process.host);
        reached.then_some(proc)
    }

    fn avoided_address(&self, client: usize) -> Option<u32> {
        let deposed = self.clients.deposed_primary;
        deposed.filter(|_| !keeps_connection(client))
    }
}

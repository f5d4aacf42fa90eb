//! What may be true when the spec changes.

use self::Circumstance::*;
use crate::simulation::Sim;
use crate::walks::faults::{Fault, Target};
use crate::walks::walk::{Trait, Walk};

/// The *last node* is the replica of three nodes, the standby of two, or the only one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Circumstance {
    QuotaFull,
    MemoryFull,
    OfflineExpansion,
    LastHostDown,
    LastHostDrained,
    LastPodBroken,
    /// The primary's host has no room for a larger pod.
    SmallHost,
    WindowClosed,
    /// The API server stores none of the newest fields of the status.
    OlderCrd,
    TightMemoryQuota,
    TightPodQuota,
    ExceededQuota,
    /// A `NetworkPolicy` keeps the operator from the last node.
    NetworkPolicy,
    /// The hosts of all nodes are cordoned together with the change, and the volumes can move.
    HostsExpire,
}

/// A cluster on local volumes that has long been in `circumstances`.
pub fn cluster_in(circumstances: &[Circumstance], nodes: u8) -> Sim {
    let walk = Walk {
        nodes,
        traits: vec![Trait::LocalVolumes],
        steps: Vec::new(),
    };
    let mut sim = walk.cluster();
    sim.local_volumes = !circumstances.contains(&HostsExpire);
    assert!(sim.takes_writes(), "{}", sim.text);
    sim.clear_transcript();
    for circumstance in circumstances {
        circumstance.establish(&mut sim);
    }
    sim.settle();
    sim.advance(120_000);
    sim.settle();
    if circumstances.contains(&HostsExpire) {
        Fault::AllHostsCordoned.strike(&mut sim);
    }
    sim
}

impl Circumstance {
    /// Sets up what the operator has had time to react to.
    fn establish(self, sim: &mut Sim) {
        let fault = match self {
            QuotaFull => Fault::QuotaFull,
            MemoryFull => Fault::MemoryFull,
            LastHostDown => Fault::HostDown(Target::Replica),
            LastHostDrained => Fault::Drain(Target::Replica),
            LastPodBroken => Fault::BrokenNode(Target::Replica),
            SmallHost => Fault::SmallHost(Target::Primary),
            TightMemoryQuota => Fault::TightMemoryQuota,
            TightPodQuota => Fault::TightPodQuota,
            ExceededQuota => Fault::ExceededQuota,
            NetworkPolicy => Fault::Partition(Target::Replica),
            OfflineExpansion => return sim.expands_offline = true,
            WindowClosed => return sim.set_window(false),
            HostsExpire | OlderCrd => return,
        };
        fault.strike(sim);
    }
}

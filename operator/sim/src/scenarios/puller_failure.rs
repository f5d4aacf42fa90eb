//! The member that pulls from the home dies or hangs while no operator runs. Another one must take
//! over, and each entry must still cross the link to the group about once.

use crate::invariants::Invariant;
use crate::report::FaultKind;
use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::world::World;

/// Time for the members to notice the silence, and to agree on the next one.
const TAKEOVER_TIME: Time = 30 * SECOND;
/// How long the new member pulls before the link's traffic is compared with the log.
const MEASURED_TIME: Time = 60 * SECOND;
/// Entries that may be in transit at either end of that time.
const ENTRIES_IN_TRANSIT: u64 = 20;

pub(super) fn run(world: &mut World<impl Workload>, group: usize) {
    let (&[puller], 2..) = (&world.pullers(group)[..], world.members(group).count()) else {
        return;
    };
    for which in 0..world.operators.len() {
        world.kill_operator(which, None);
    }
    let volume = world.proc(puller).expect("it is pulling").volume;
    let committed = world.history.last();
    let sent = world.groups[group].entries_from_home;
    world.record_fault(FaultKind::PullerCrash);
    let hangs = world.rng.permille(500);
    if hangs {
        world.set_paused(puller, true);
    } else {
        world.terminate_until_started(puller, "crashed while pulling for its group");
    }
    world.run_until(world.now + TAKEOVER_TIME);
    let target = world.history.last();
    world.run_until(world.now + MEASURED_TIME);

    let others = || world.members(group).filter(|(proc, _)| *proc != puller);
    if let Some((_, member)) = others().find(|(_, member)| member.applied().index < target) {
        let text = format!("{} has not reached entry {target}", member.node);
        world.violated(Invariant::Liveness, text);
    }
    let pullers = world
        .pullers(group)
        .into_iter()
        .filter(|other| *other != puller)
        .count();
    let committed = world.history.last().0 - committed.0;
    let sent = world.groups[group].entries_from_home - sent;
    // A hanging process is still sent entries until its connection times out.
    let copies = if hangs {
        2 * committed
    } else {
        committed + committed / 4
    };
    if pullers != 1 || sent > copies + ENTRIES_IN_TRANSIT {
        let text =
            format!("{pullers} members pull; {sent} entries were sent for {committed} commits");
        world.violated(Invariant::OneMemberPulls, text);
    }
    if !hangs {
        world.start_soon(volume);
    }
}

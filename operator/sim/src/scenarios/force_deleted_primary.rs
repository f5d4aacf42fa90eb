//! The primary's pod is force-deleted while its kubelet is partitioned from the API server. The
//! process keeps serving reads on existing connections until its read leases expire, while other
//! clients reconnect and write to the new primary. The new primary must not serve before those
//! leases have expired (V5).

use super::{Cast, until};
use crate::api::Ask;
use crate::time::{MS, SECOND};
use crate::world::World;

/// Whether a client is one of those that stay where they are when clients part.
pub(crate) fn stays(which: usize) -> bool {
    which.is_multiple_of(2)
}

pub(super) fn play(world: &mut World, cast: &Cast) {
    let Some(process) = world.proc(cast.primary) else {
        return;
    };
    let (host, ip) = (process.host, process.ip);
    let (old, uid) = (process.node.clone(), process.pod_uid.clone());
    world.clients.parted = Some(ip);
    // Let the requests in flight finish.
    world.run_until(world.now + 300 * MS);
    if world.leader() != Some(cast.primary) {
        return;
    }
    let site = world.api_site();
    world.net.set_cut(host, site, true);
    world.net.set_cut(site, host, true);
    world.tell_fault("pod removed by force");
    world.by_hand(Ask::DeletePod(old.name.clone(), uid, true));
    until(world, 30 * SECOND, |world| {
        let view = world.api.newest();
        let serves = world
            .leader()
            .and_then(|proc| world.proc(proc))
            .is_some_and(|process| process.replica.serves());
        serves && view.is_some_and(|view| view.primary != old)
    });
    world.run_until(world.now + SECOND);
}

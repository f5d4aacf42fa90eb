//! The primary's pod is force-deleted while its kubelet is partitioned from the API server. The
//! process keeps serving reads on existing connections until its read leases expire, while other
//! clients reconnect and write to the new primary. The new primary must not serve before those
//! leases have expired (V5).

use super::{Roles, until};
use crate::api::ApiRequest;
use crate::report::FaultKind;
use crate::time::{MS, SECOND};
use crate::workload::Workload;
use crate::world::World;

pub(super) fn run(world: &mut World<impl Workload>, roles: &Roles) {
    let Some(process) = world.proc(roles.primary) else {
        return;
    };
    let host = process.host;
    let ip = process.ip;
    let old = process.node.clone();
    let uid = process.pod_uid.clone();
    world.clients.deposed_primary = Some(ip);
    // Let the requests in flight finish.
    world.run_until(world.now + 300 * MS);
    if world.primary() != Some(roles.primary) {
        return;
    }
    let site = world.api_site();
    world.net.set_blocked(host, site, true);
    world.net.set_blocked(site, host, true);
    world.record_fault(FaultKind::PodForceDeleted);
    world.apply_as_admin(ApiRequest::DeletePod(old.name.clone(), uid, true));
    until(world, 30 * SECOND, |world| {
        let view = world.api.newest();
        let serves = world
            .primary()
            .and_then(|proc| world.proc(proc))
            .is_some_and(|process| process.replica.serves());
        serves && view.is_some_and(|view| view.primary != old)
    });
    world.run_until(world.now + SECOND);
}

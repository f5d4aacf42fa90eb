//! A former leader's withdrawal of the read-write endpoint arrives after the current leader has
//! published the primary. The leader must notice and publish it again, without waiting for the
//! periodic reapply.

use super::until;
use crate::api::ApiRequest;
use crate::invariants::Invariant;
use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::world::World;

/// Longer than the watch lag of any profile, and far shorter than the reapply interval.
const REPUBLISH_TIMEOUT: Time = 30 * SECOND;

pub(super) fn run(world: &mut World<impl Workload>) {
    world.apply_as_admin(ApiRequest::WriteSlice(None, None));
    let published = |world: &World<_>| matches!(world.api.objects.slice, Some((Some(_), _)));
    if !until(world, REPUBLISH_TIMEOUT, published) {
        let text = "the overwritten read-write EndpointSlice was not published again";
        world.violated(Invariant::Liveness, text.into());
    }
}

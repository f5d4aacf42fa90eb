//! API server requests and responses: optimistic concurrency, the view's validation rules, lost
//! requests and responses, and writes that arrive after the caller has timed out.

use std::collections::BTreeMap;

use standby_api::{ConsentKind, StandbyViewSpec, check_change};
use standby_core::{Micros, View};

use super::{Losses, Pod, Pvc, Target, ViewObject};
use crate::invariants;
use crate::report::FaultKind;
use crate::time::{MS, SECOND, Time};
use crate::workload::Workload;
use crate::world::{Event, World};

/// A view to write.
#[derive(Clone, Debug)]
pub struct ViewWrite {
    pub spec: StandbyViewSpec,
    pub annotations: Option<BTreeMap<String, String>>,
    /// The approved data losses stored with the view.
    pub losses: Losses,
    /// The view completes a switchover.
    pub is_switchover: bool,
}

/// A request to the API server.
#[derive(Clone, Debug)]
pub enum ApiRequest {
    /// Reads the view, bypassing the cache.
    ReadView,
    /// Replaces the view at the given resourceVersion, or creates it.
    WriteView(Option<u64>, Box<ViewWrite>),
    ReadLease,
    /// Writes the Lease: expected resourceVersion, holder and duration.
    WriteLease(Option<u64>, String, Micros),
    /// Creates a PVC: name, whether the cluster owns it, and size in bytes.
    CreatePvc(String, bool, u64),
    /// Expands a PVC to the given size.
    ExpandPvc(String, u64),
    /// Adds or removes a PVC's owner reference.
    OwnPvc(String, bool),
    /// Creates a pod: name and spec hash.
    CreatePod(String, String),
    /// Deletes a pod: name, UID precondition, and whether to force.
    DeletePod(String, String, bool),
    /// Deletes a PVC: name and UID precondition.
    DeletePvc(String, String),
    /// Sets a pod's role label.
    LabelPod(String, String),
    /// Deletes the view and removes the cluster's finalizer.
    Release,
    /// Writes the read-write EndpointSlice, conditional on the resourceVersion if one is given.
    WriteSlice(Target, Option<u64>),
}

/// Why an operator made a call. Routes the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Reading the Lease, with the send time on the caller's clock.
    ReadLease(Micros),
    /// Writing the Lease, with the send time on the caller's clock.
    WriteLease(Micros),
    /// A call by the leader's actor, with its timeout.
    Actor(ActorCall, Micros),
}

/// The kinds of call that the leader's actor makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActorCall {
    ReadView,
    WriteView,
    /// Writing the read-write EndpointSlice.
    PublishEndpoint,
    /// Reading the view before deleting a PVC.
    CheckPvc,
    /// Applying a background action.
    Background,
}

/// A call whose caller still waits for the response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    /// Index of the calling operator.
    pub which: usize,
    /// The operator process that made the call.
    pub run: u64,
    pub purpose: Purpose,
    pub sent: Time,
}

/// Per mille of calls that arrive twice, because the first response is lost and a proxy retries.
const DUPLICATE_CALL_PERMILLE: u64 = 3;
/// The ID of a call whose response is lost.
const UNANSWERED_CALL: u64 = 0;

/// A call in transit to the API server.
#[derive(Clone, Debug)]
pub struct Call {
    /// Index of the calling operator.
    pub which: usize,
    /// The operator process that made the call.
    pub run: u64,
    pub purpose: Purpose,
    pub request: ApiRequest,
}

/// A response from the API server.
#[derive(Clone, Debug)]
pub enum Response {
    View(Option<(View, Box<ViewObject>)>),
    /// The Lease's holder, duration and resourceVersion.
    Lease(Option<(String, Micros, u64)>),
    /// Success, with the new resourceVersion.
    Written(u64),
    /// The resourceVersion or UID does not match, or the object already exists.
    Conflict,
    NotFound,
    /// Rejected by a validation rule.
    Invalid(String),
    Unavailable,
    Timeout,
}

impl<W: Workload> World<W> {
    /// Sends a request from operator `which` that times out after `limit`.
    pub fn call(&mut self, which: usize, purpose: Purpose, request: ApiRequest, limit: Time) {
        self.api.next_call += 1;
        let id = self.api.next_call;
        let run = self.operators[which].run;
        let host = self.operators[which].host;
        let pending = Pending {
            which,
            run,
            purpose,
            sent: self.now,
        };
        self.api.calls.insert(id, pending);
        if self.operators[which].is_suspended() && matches!(purpose, Purpose::Actor(..)) {
            return self.fail_actor_calls(which);
        }
        self.schedule(limit, Event::ApiTimeout(id));
        let site = self.api_site();
        if self.net.is_blocked(host, site) || self.net.loses(host, site, &mut self.rng) {
            return;
        }
        let slow = self.api.slow;
        let late = if slow > 0 { self.rng.below(slow) } else { 0 };
        let mut after = self.net.latency(host, site, &mut self.rng) + late;
        let call = Call {
            which,
            run,
            purpose,
            request,
        };
        if self.faults.active && self.rng.permille(DUPLICATE_CALL_PERMILLE) {
            self.report.fault(FaultKind::DuplicateCall);
            self.schedule(
                after,
                Event::ApiCall(UNANSWERED_CALL, Box::new(call.clone())),
            );
            after += self.rng.below(SECOND);
        }
        self.schedule(after, Event::ApiCall(id, Box::new(call)));
    }

    /// Ends a suspended operator's calls, other than the election's. Those already sent may still take effect.
    pub(crate) fn fail_actor_calls(&mut self, which: usize) {
        let ids: Vec<u64> = (self.api.calls.iter())
            .filter(|(_, call)| call.which == which && matches!(call.purpose, Purpose::Actor(..)))
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            self.schedule(0, Event::ApiResponse(id, Box::new(Response::Unavailable)));
        }
    }

    /// Handles a call, even if its caller has timed out.
    pub(crate) fn on_api_call(&mut self, id: u64, call: Call) {
        let response = if self.api.up {
            self.execute(call.which, call.request)
        } else if self.api.hung {
            return;
        } else {
            Response::Unavailable
        };
        let host = self.operators[call.which].host;
        let site = self.api_site();
        if self.net.is_blocked(site, host) || self.net.loses(site, host, &mut self.rng) {
            return;
        }
        let work = self.rng.between(MS, 6 * MS);
        let after = work + self.net.latency(site, host, &mut self.rng);
        self.schedule(after, Event::ApiResponse(id, Box::new(response)));
    }

    /// Delivers a response or a timeout to the caller.
    pub(crate) fn on_api_response(&mut self, id: u64, response: Response) {
        let Some(call) = self.api.calls.remove(&id) else {
            return;
        };
        let Pending {
            which,
            run,
            purpose,
            sent,
        } = call;
        // A restart of the API server broke the connection, so the outcome is unknown.
        let connection_lost = sent <= self.api.restarted_at && self.api.restarted_at > 0;
        let response = if connection_lost {
            Response::Unavailable
        } else {
            response
        };
        if self.operators[which].up && self.operators[which].run == run {
            self.route_api_response(which, purpose, response);
        }
    }

    pub(super) fn execute(&mut self, which: usize, request: ApiRequest) -> Response {
        let response = match request {
            ApiRequest::ReadView => {
                let object = self.api.objects.view.clone().map(Box::new);
                return Response::View(self.api.recorded().zip(object));
            }
            ApiRequest::ReadLease => return Response::Lease(self.api.objects.lease.clone()),
            ApiRequest::WriteView(expected_version, write) => {
                self.write_view(which, expected_version, *write)
            }
            ApiRequest::WriteLease(expected_version, holder, duration) => {
                if self
                    .api
                    .objects
                    .lease
                    .as_ref()
                    .map(|(.., version)| *version)
                    != expected_version
                {
                    return Response::Conflict;
                }
                let version = self.api.bump();
                self.api.objects.lease = Some((holder, duration, version));
                return Response::Written(version);
            }
            ApiRequest::WriteSlice(target, expected_version) => {
                self.write_slice(target, expected_version)
            }
            ApiRequest::CreatePvc(..) | ApiRequest::ExpandPvc(..) | ApiRequest::OwnPvc(..) => {
                self.change_pvc(request)
            }
            ApiRequest::CreatePod(name, built_from) => {
                if self.api.objects.pods.contains_key(&name) {
                    return Response::Conflict;
                }
                let uid = self.api.uid("pod");
                let pod = Pod {
                    uid,
                    built_from: Some(built_from),
                    ..Pod::default()
                };
                self.api.pods().insert(name, pod);
                let after = self.rng.between(10 * MS, 200 * MS);
                self.schedule(after, Event::Schedule);
                Response::Written(self.api.bump())
            }
            ApiRequest::Release => {
                self.api.objects.view = None;
                self.api.released = true;
                Response::Written(self.api.bump())
            }
            ApiRequest::DeletePod(name, uid, force) => self.delete_pod(&name, &uid, force),
            ApiRequest::DeletePvc(name, uid) => self.delete_pvc(&name, &uid),
            ApiRequest::LabelPod(name, role) => match self.api.pods().get_mut(&name) {
                None => Response::NotFound,
                Some(pod) => {
                    pod.role = Some(role);
                    Response::Written(self.api.bump())
                }
            },
        };
        self.objects_changed();
        response
    }

    pub(super) fn change_pvc(&mut self, request: ApiRequest) -> Response {
        match request {
            ApiRequest::CreatePvc(name, owned, bytes) => {
                if !self.api.objects.pvcs.contains_key(&name) {
                    let uid = self.api.uid("pvc");
                    let pvc = Pvc {
                        uid,
                        owned,
                        bytes,
                        ..Pvc::default()
                    };
                    self.api.pvcs().insert(name, pvc);
                }
                Response::Written(self.api.bump())
            }
            ApiRequest::ExpandPvc(name, bytes) => match self.api.pvcs().get_mut(&name) {
                None => Response::NotFound,
                Some(pvc) => {
                    pvc.bytes = bytes;
                    Response::Written(self.api.bump())
                }
            },
            ApiRequest::OwnPvc(name, own) => match self.api.pvcs().get_mut(&name) {
                None => Response::NotFound,
                Some(pvc) => {
                    pvc.owned = own;
                    Response::Written(self.api.bump())
                }
            },
            _ => Response::NotFound,
        }
    }

    /// Applies a request from the administrator immediately.
    pub fn apply_as_admin(&mut self, request: ApiRequest) -> Response {
        self.execute(usize::MAX, request)
    }

    pub(super) fn write_view(
        &mut self,
        which: usize,
        expected_version: Option<u64>,
        write: ViewWrite,
    ) -> Response {
        let ViewWrite {
            spec,
            annotations,
            losses,
            is_switchover,
        } = write;
        let known = self.api.objects.view.as_ref();
        if known.map(|object| object.version) != expected_version {
            return Response::Conflict;
        }
        if let Err(error) = check_change(known.map(|object| &object.spec), &spec) {
            return Response::Invalid(error.to_string());
        }
        let view = View::try_from(&spec).expect("check_change accepted it");
        let approval = spec.consent.as_ref().map(|approval| approval.kind);
        invariants::never_promoted::relied_on(self, &view.complete);
        invariants::views_are_safe::check(self, which, &view, approval);
        self.note(|| format!("operator {which} records {view}"));
        self.report.views += 1;
        let before = self.api.recorded();
        if approval == Some(ConsentKind::Recovery) {
            invariants::recovery_uses_higher_epoch::check(self, &view);
        }
        if let Some(before) = before.as_ref().filter(|_| is_switchover) {
            invariants::switchover_stops_primary_first::check(self, before, &view);
        }
        if before.is_none_or(|before| before.primary != view.primary) {
            self.report.promotions += 1;
        }
        self.api.losses = losses;
        let version = self.api.bump();
        self.api.objects.view = Some(ViewObject {
            spec,
            annotations,
            version,
        });
        let now = self.now;
        let earlier = self.api.views.insert(view.epoch, (view.clone(), now));
        let earlier = earlier.map(|(earlier, _)| earlier);
        self.api
            .superseded_views
            .extend(earlier.filter(|earlier| *earlier != view));
        invariants::complete_nodes_are_in_sync::check(self);
        Response::Written(version)
    }

    pub(super) fn write_slice(
        &mut self,
        target: Target,
        expected_version: Option<u64>,
    ) -> Response {
        if expected_version.is_some() && expected_version != self.api.objects.slice_version() {
            return Response::Conflict;
        }
        self.note(|| format!("the read-write slice is {target:?}"));
        let version = self.api.bump();
        self.api.objects.slice = Some((target, version));
        let after = self.rng.between(10 * MS, 60 * MS);
        self.schedule(after, Event::ServiceChanged);
        Response::Written(version)
    }

    pub(super) fn delete_pod(&mut self, name: &str, uid: &str, force: bool) -> Response {
        match self.api.objects.pods.get(name) {
            None => return Response::NotFound,
            Some(pod) if pod.uid != uid => return Response::Conflict,
            Some(_) => {}
        }
        let now = self.now;
        let unplaced = self.api.objects.pods[name].host.is_none();
        if force || unplaced {
            self.api.pods().remove(name);
        } else if let Some(pod) = self.api.pods().get_mut(name) {
            pod.deleting.get_or_insert(now);
        }
        self.pods_changed();
        Response::Written(self.api.bump())
    }

    /// Marks a PVC for deletion. Its volume is destroyed once no pod uses it.
    pub fn delete_pvc(&mut self, name: &str, uid: &str) -> Response {
        match self.api.objects.pvcs.get(name) {
            None => return Response::NotFound,
            Some(pvc) if pvc.uid != uid => return Response::Conflict,
            Some(_) => {}
        }
        if let Some(pvc) = self.api.pvcs().get_mut(name) {
            pvc.deleting = true;
        }
        Response::Written(self.api.bump())
    }
}

//! A node's client API, mirroring `node/etcd/src/services`. Writes go through the log, linearizable
//! reads wait for proof of primacy, and the primary tracks lease expiry.

use bytes::Bytes;
use standby_etcd::command;
use standby_etcd::lessor::{Expired, Renewal};
use standby_etcd::limits::{LEASE_EXPIRIES_PER_S, LEASE_TICK_MS, MIN_LEASE_TTL_S, SWEEPS_PER_TICK};
use standby_etcd::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, compare,
    request_op,
};

use super::Etcd;
use super::clients::{Operation, Reply, Request, RequestId};
use crate::workload::RequestError;
use crate::world::{ProcRef, World};

/// The log payload of a write; `None` for other operations.
fn payload(operation: &Operation) -> Option<Bytes> {
    let put = |key: &Bytes, value: u64, lease: i64| PutRequest {
        key: key.clone(),
        value: Bytes::copy_from_slice(&value.to_le_bytes()),
        lease,
        ..PutRequest::default()
    };
    Some(match operation {
        Operation::Put { key, value, lease } => command::encode(put(key, *value, *lease).into()),
        Operation::Delete { key } => command::encode(
            DeleteRangeRequest {
                key: key.clone(),
                ..DeleteRangeRequest::default()
            }
            .into(),
        ),
        Operation::Swap {
            key,
            mod_revision,
            value,
        } => {
            let compare = Compare {
                result: compare::CompareResult::Equal.into(),
                target: compare::CompareTarget::Mod.into(),
                key: key.clone(),
                target_union: Some(compare::TargetUnion::ModRevision(*mod_revision)),
                ..Compare::default()
            };
            let op = |request| RequestOp {
                request: Some(request),
            };
            let read = RangeRequest {
                key: key.clone(),
                ..RangeRequest::default()
            };
            let txn = TxnRequest {
                compare: vec![compare],
                success: vec![op(request_op::Request::RequestPut(put(key, *value, 0)))],
                failure: vec![op(request_op::Request::RequestRange(read))],
            };
            command::encode(txn.into())
        }
        Operation::Compact { revision } => command::encode(command::compact(*revision)),
        Operation::Grant { id, ttl } => {
            command::encode(command::grant_lease(*id, (*ttl).max(MIN_LEASE_TTL_S)))
        }
        Operation::Revoke { id } => command::encode(command::revoke_lease(*id)),
        Operation::Range { .. } | Operation::KeepAlive { .. } => return None,
    })
}

impl World<Etcd> {
    /// Handles a client request.
    pub(super) fn on_request(&mut self, proc: ProcRef, request: Request) {
        let forwards = self.workload.clients[request.request_id.client].forwards;
        let Some(process) = self.proc_mut(proc) else {
            // The process is gone, so its host resets the connection.
            return self.reset(proc, request.request_id);
        };
        if let Some(payload) = payload(&request.operation) {
            if !process.replica.accepts_proposals() && !forwards {
                return self.respond(
                    proc,
                    request.request_id,
                    Reply::Failed(RequestError::NotPrimary),
                );
            }
            let full = self.volumes[process_volume(self, proc)].full;
            let frees_space = matches!(
                request.operation,
                Operation::Delete { .. } | Operation::Compact { .. } | Operation::Revoke { .. }
            );
            if full && !frees_space {
                return self.respond(
                    proc,
                    request.request_id,
                    Reply::Failed(RequestError::Refused),
                );
            }
            if forwards {
                return self.forward(proc, &payload, frees_space, request.request_id);
            }
            let process = self.proc_mut(proc).expect("checked above");
            process.waiting.push_back((payload, request.request_id));
            return self.propose_waiting(proc);
        }
        match &request.operation {
            Operation::Range {
                serializable: true, ..
            } => self.read(proc, &request),
            Operation::Range { .. } if forwards => self.forward_read(proc, request),
            _ => self.read_with_proof(proc, request),
        }
    }

    pub(super) fn read(&mut self, proc: ProcRef, request: &Request) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let reply = match &request.operation {
            Operation::Range { key, end, .. } => {
                let range = RangeRequest {
                    key: key.clone(),
                    range_end: end.clone(),
                    ..RangeRequest::default()
                };
                match process.server.view.range(&range) {
                    Ok(response) => Reply::Range(response),
                    // Reads fail while a snapshot is being installed.
                    Err(_) => Reply::Failed(RequestError::Refused),
                }
            }
            Operation::KeepAlive { id } => self.renew(proc, *id),
            _ => return,
        };
        self.respond(proc, request.request_id, reply);
    }

    /// Promotes or demotes the lessor to match the node's role.
    fn sync_lessor_role(&mut self, proc: ProcRef) {
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let local = process.clock.at(now);
        if process.replica.serves() {
            let epoch = process.replica.epoch();
            process
                .server
                .lessor
                .promote(epoch, &process.server.view, local);
        } else {
            process.server.lessor.demote();
        }
    }

    fn renew(&mut self, proc: ProcRef, id: i64) -> Reply {
        self.sync_lessor_role(proc);
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return Reply::Failed(RequestError::Unknown);
        };
        let local = process.clock.at(now);
        match process.server.lessor.renew(id, &process.server.view, local) {
            Renewal::Renewed(ttl) => Reply::Renewed(ttl),
            Renewal::Unknown => Reply::Renewed(0),
            Renewal::Expired => Reply::Failed(RequestError::Refused),
            Renewal::NotPrimary => Reply::Failed(RequestError::NotPrimary),
        }
    }

    /// Proposes an entry for each expired lease, and the next steps of a running compaction.
    pub(super) fn expire_leases(&mut self, proc: ProcRef) {
        self.sync_lessor_role(proc);
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        if !process.replica.serves() {
            return;
        }
        let local = process.clock.at(now);
        let ticks = usize::try_from(1_000 / LEASE_TICK_MS).expect("a few ticks a second");
        let most = LEASE_EXPIRIES_PER_S / ticks;
        let expired = process
            .server
            .lessor
            .take_expired(&process.server.view, local, most);
        for Expired {
            id,
            granted_index,
            epoch,
        } in expired
        {
            let entry = command::encode(command::expire_lease(id, granted_index, epoch));
            process.waiting.push_back((entry, RequestId::INTERNAL));
        }
        if process.server.view.is_sweeping() {
            for _ in 0..SWEEPS_PER_TICK.min(2) {
                let entry = command::encode(command::sweep());
                process.waiting.push_back((entry, RequestId::INTERNAL));
            }
        }
        self.propose_waiting(proc);
    }
}

fn process_volume(world: &World<Etcd>, proc: ProcRef) -> usize {
    world.proc(proc).expect("checked by the caller").volume
}

//! Process exits, host power failures, and the container restarts that follow.

use crate::disk::Health;
use crate::net::End;
use crate::report::FaultKind;
use crate::time::{MS, SECOND, Time};
use crate::workload::{Exit, Workload};
use crate::world::{Event, ProcRef, World};

/// The restart backoff is reset once a container has run this long.
const BACKOFF_RESET_AFTER: Time = 60 * SECOND;

impl<W: Workload> World<W> {
    /// Terminates a process on a running host. The kubelet restarts the container after a backoff.
    pub fn terminate_process(&mut self, proc: ProcRef, reason: &str) {
        let Some(host) = self.proc(proc).map(|process| process.host) else {
            return;
        };
        self.close_all_of(End::Node(proc));
        W::on_exit(self, proc);
        // The state's unsynced writes may survive in the host's page cache.
        let exit = if self.rng.permille(500) {
            Exit::KeepsPageCache
        } else {
            Exit::LosesPageCache
        };
        self.persist_applied_state(proc, exit);
        let Some(uid) = self.take_process(proc, reason) else {
            return;
        };
        let restart_backoff = self.profile.restart_backoff;
        let Some(pod) = self.hosts.all[host].pods.get_mut(&uid) else {
            return;
        };
        if self.now - pod.started >= BACKOFF_RESET_AFTER {
            pod.failures = 0;
        }
        pod.failures += 1;
        let pause = if pod.failures <= 1 {
            300 * MS
        } else {
            (SECOND << (pod.failures - 1).min(8)).min(restart_backoff)
        };
        let pause = pause + self.rng.below(700 * MS);
        self.schedule_container_start(host, &uid, pause);
        let after = self.rng.between(10 * MS, 1_000 * MS);
        self.wake_kubelet(host, after);
    }

    /// Terminates a process whose container then stays down until it is started explicitly.
    pub fn terminate_until_started(&mut self, proc: ProcRef, reason: &str) {
        // The kubelet does not schedule a restart while it considers one to be pending.
        let pods = self
            .hosts
            .all
            .iter_mut()
            .flat_map(|host| host.pods.values_mut());
        for pod in pods.filter(|pod| pod.proc == Some(proc)) {
            pod.starting = true;
        }
        self.terminate_process(proc, reason);
    }

    /// Persists the applied state of an exiting process if its durable log covers that state, so
    /// that the next process does not have to apply those entries again.
    pub(crate) fn persist_applied_state(&mut self, proc: ProcRef, exit: Exit) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let Some((position, image)) = W::image_at_exit(process, exit) else {
            return;
        };
        let at = process.volume;
        let durable = &self.volumes[at].durable;
        if self.volumes[at].health == Health::Hung
            || durable.log.epoch_at(position.index) != Some(position.epoch)
        {
            return;
        }
        let durable = &mut self.volumes[at].durable;
        durable.image = image;
        durable.applied = position;
    }

    /// Removes a process, drops its unsynced writes, and returns its pod's UID.
    fn take_process(&mut self, proc: ProcRef, reason: &str) -> Option<String> {
        self.proc(proc)?;
        let process = self.procs[proc.slot].take()?;
        self.note(|| format!("{} run {} exits: {reason}", process.node.name, proc.run));
        if self.volumes[process.volume].crash(&mut self.rng) {
            self.report.fault(FaultKind::TornWrite);
        }
        self.report.process_exits += 1;
        let pod = self.hosts.all[process.host]
            .pods
            .get_mut(&process.pod_uid)?;
        pod.proc = None;
        pod.last_exit = Some((pod.serial, reason.to_owned()));
        Some(process.pod_uid)
    }

    /// Powers off a host.
    pub fn power_off(&mut self, host: usize) {
        if !self.hosts.all[host].up {
            return;
        }
        self.note(|| format!("host {host} loses power"));
        self.hosts.all[host].up = false;
        self.net.powered_off[host] = true;
        let here: Vec<ProcRef> = self
            .running()
            .filter(|(_, process)| process.host == host)
            .map(|(proc, _)| proc)
            .collect();
        for proc in here {
            self.persist_applied_state(proc, Exit::LosesPageCache);
            self.take_process(proc, "host lost power");
        }
        for which in 0..self.operators.len() {
            if self.operators[which].host == host {
                self.kill_operator(which, None);
            }
        }
    }

    /// Powers a host back on.
    pub fn power_on(&mut self, host: usize) {
        if self.hosts.all[host].up || self.hosts.all[host].lost {
            return;
        }
        self.note(|| format!("host {host} is back"));
        let state = &mut self.hosts.all[host];
        state.up = true;
        state.sync_scheduled = false;
        self.net.powered_off[host] = false;
        let uids: Vec<String> = state.pods.keys().cloned().collect();
        for uid in uids {
            let pod = self.hosts.all[host]
                .pods
                .get_mut(&uid)
                .expect("just listed");
            pod.starting = false;
            pod.failures = 0;
            let after = self.rng.between(500 * MS, 4 * SECOND);
            self.schedule_container_start(host, &uid, after);
        }
        self.wake_kubelet(host, SECOND);
        for which in 0..self.operators.len() {
            if self.operators[which].host == host && !self.operators[which].up {
                self.schedule(2 * SECOND, Event::OperatorStarts(which));
            }
        }
    }
}

//! Random faults, biased toward the primary and the standby.

use super::FaultEvent;
use crate::api::ApiRequest;
use crate::disk::Health;
use crate::report::FaultKind;
use crate::time::{MS, SECOND, Time};
use crate::workload::Workload;
use crate::world::{Event, ProcRef, World};

impl<W: Workload> World<W> {
    /// Picks the process to hit with a fault.
    pub(super) fn victim(&mut self) -> Option<ProcRef> {
        let primary_proc = self.primary();
        let standby = self.standby();
        let all: Vec<ProcRef> = self.running().map(|(proc, _)| proc).collect();
        if all.is_empty() {
            return None;
        }
        let any = all[self.rng.index(all.len())];
        match self.rng.below(10) {
            0..5 => primary_proc.or(Some(any)),
            5..7 => standby.or(Some(any)),
            _ => Some(any),
        }
    }

    pub(super) fn host_of(&self, proc: Option<ProcRef>) -> Option<usize> {
        self.proc(proc?).map(|process| process.host)
    }

    fn site(&mut self) -> usize {
        self.rng.index(self.client_site() + 1)
    }

    /// Draws the duration of a fault: usually short, sometimes up to a minute.
    pub(super) fn span(&mut self) -> Time {
        match self.rng.below(10) {
            0..4 => self.rng.between(50 * MS, SECOND),
            4..8 => self.rng.between(SECOND, 8 * SECOND),
            _ => self.rng.between(8 * SECOND, 60 * SECOND),
        }
    }

    /// Injects one fault and schedules the next.
    pub(crate) fn draw_fault(&mut self) {
        if !self.faults.active {
            return;
        }
        let soon = self.rng.permille(350);
        let after = if soon {
            self.rng.between(5 * MS, 900 * MS)
        } else {
            let interval = self.faults.interval;
            self.rng.between(interval / 4, interval * 2)
        };
        self.schedule(after, Event::DrawFault);
        if self.now < self.faults.suspended_until {
            return;
        }
        let retarget_permille = if self.faults.target_phase.is_none() {
            300
        } else {
            100
        };
        if self.rng.permille(retarget_permille) {
            self.choose_target_phase();
        }
        self.inject_random_fault();
    }

    pub(super) fn inject_random_fault(&mut self) {
        if !self.groups.is_empty() && self.rng.permille(250) {
            return self.inject_group_fault();
        }
        match self.rng.below(100) {
            0..36 => self.inject_process_fault(),
            36..56 => self.inject_link_fault(),
            56 => self.make_connection_half_open(),
            57..70 => self.inject_api_fault(),
            70..79 => self.inject_operator_fault(),
            79..88 => self.inject_disk_fault(),
            88..93 => self.inject_pod_fault(),
            93..98 => self.inject_volume_fault(),
            _ => self.back_up_or_restore_api(),
        }
    }

    fn inject_process_fault(&mut self) {
        let Some(proc) = self.victim() else { return };
        match self.rng.below(20) {
            0..9 => {
                self.record_fault(FaultKind::Crash);
                self.terminate_process(proc, "crashed");
            }
            9..14 => {
                // A long pause outlasts every lease and timeout.
                let long = self.rng.permille(150);
                self.record_fault(if long {
                    FaultKind::LongPause
                } else {
                    FaultKind::Pause
                });
                let span = if long {
                    self.rng.between(10 * SECOND, 40 * SECOND)
                } else {
                    self.rng.between(100 * MS, 6 * SECOND)
                };
                let until = self.now + span;
                if let Some(process) = self.proc_mut(proc) {
                    process.paused_until = process.paused_until.max(until);
                }
            }
            14..16 => {
                self.record_fault(FaultKind::AllNodesCrash);
                let all: Vec<ProcRef> = self.running().map(|(proc, _)| proc).collect();
                for proc in all {
                    self.terminate_process(proc, "crashed");
                }
            }
            kind => {
                let Some(host) = self.host_of(Some(proc)) else {
                    return;
                };
                let zone = self.hosts.all[host].zone;
                let whole_zone = kind == 19 && self.rng.permille(300);
                self.record_fault(if whole_zone {
                    FaultKind::ZoneFailure
                } else {
                    FaultKind::HostFailure
                });
                let span = self.span();
                for at in 0..self.hosts.all.len() {
                    if at == host || (whole_zone && self.hosts.all[at].zone == zone) {
                        self.power_off(at);
                        self.schedule(span, Event::Fault(FaultEvent::HostReturns(at)));
                    }
                }
            }
        }
    }

    fn inject_link_fault(&mut self) {
        let victim = self.victim();
        let one = self.host_of(victim).unwrap_or_else(|| self.site());
        let other = self.site();
        if one == other {
            return;
        }
        let span = self.span();
        let heals = match self.rng.below(12) {
            0..2 => {
                self.record_fault(FaultKind::OneWayPartition);
                let (from, to) = if self.rng.permille(500) {
                    (one, other)
                } else {
                    (other, one)
                };
                self.net.set_blocked(from, to, true);
                FaultEvent::LinkHeals(one, other)
            }
            2..4 => {
                self.record_fault(FaultKind::Partition);
                self.net.set_blocked(one, other, true);
                self.net.set_blocked(other, one, true);
                FaultEvent::LinkHeals(one, other)
            }
            4..7 => {
                self.record_fault(FaultKind::HostIsolated);
                let with_clients = self.rng.permille(400);
                for site in 0..self.client_site() {
                    self.net.set_blocked(one, site, true);
                    self.net.set_blocked(site, one, true);
                }
                if with_clients {
                    let site = self.client_site();
                    self.net.set_blocked(one, site, true);
                    self.net.set_blocked(site, one, true);
                }
                FaultEvent::SiteHeals(one)
            }
            7..9 => {
                self.record_fault(FaultKind::LossyLink);
                let loss = u16::try_from(self.rng.between(50, 3_000)).expect("the value fits");
                self.net.set_loss(one, other, loss);
                self.net.set_loss(other, one, loss);
                FaultEvent::LinkHeals(one, other)
            }
            9..11 => {
                self.record_fault(FaultKind::SlowLink);
                let slow = self.rng.between(20 * MS, 700 * MS);
                self.net.set_slow(one, other, slow);
                self.net.set_slow(other, one, slow);
                FaultEvent::LinkHeals(one, other)
            }
            _ => {
                self.record_fault(FaultKind::ClientsPartitioned);
                let site = self.client_site();
                self.net.set_blocked(one, site, true);
                self.net.set_blocked(site, one, true);
                FaultEvent::LinkHeals(one, site)
            }
        };
        self.schedule(span, Event::Fault(heals));
    }

    /// A follower loses its connection and reconnects, while the primary still considers the old
    /// connection open for up to two seconds.
    fn make_connection_half_open(&mut self) {
        let Some(follower) = self.any_node() else {
            return;
        };
        let outgoing = self.proc(follower).and_then(|process| process.outgoing);
        let Some((id, conn)) = outgoing.and_then(|id| self.net.conns.remove_entry(&id)) else {
            return;
        };
        self.record_fault(FaultKind::HalfOpenConnection);
        let delays = [0, self.rng.between(MS, 2 * SECOND)];
        for (end, delay) in conn.ends.into_iter().zip(delays) {
            self.schedule(delay, Event::Closed { conn: id, end });
        }
    }

    fn inject_api_fault(&mut self) {
        let span = self.span();
        match self.rng.below(12) {
            0..3 => {
                self.record_fault(FaultKind::ApiRefuses);
                self.api.up = false;
                self.schedule(span, Event::Fault(FaultEvent::ApiRecovers));
            }
            3..5 => {
                self.record_fault(FaultKind::ApiHangs);
                self.api.up = false;
                self.api.hung = true;
                self.schedule(span, Event::Fault(FaultEvent::ApiRecovers));
            }
            5..8 => {
                self.record_fault(FaultKind::ApiSlow);
                self.api.slow = self.rng.between(50 * MS, 4 * SECOND);
                self.schedule(span, Event::Fault(FaultEvent::ApiSpeedsUp));
            }
            8..10 => {
                self.record_fault(FaultKind::ApiRestarts);
                self.api.up = false;
                self.restart_api_server();
                let span = self.rng.between(300 * MS, 6 * SECOND);
                self.schedule(span, Event::Fault(FaultEvent::ApiRecovers));
            }
            _ => {
                self.record_fault(FaultKind::WatchesStuck);
                self.stall_watches();
                self.schedule(span, Event::Fault(FaultEvent::WatchesResume));
            }
        }
    }

    fn inject_operator_fault(&mut self) {
        let leading = self.operators.iter().position(|operator| operator.leading);
        let drawn = self.rng.index(self.operators.len());
        let which = leading.filter(|_| self.rng.permille(700)).unwrap_or(drawn);
        match self.rng.below(10) {
            0..4 => {
                self.record_fault(FaultKind::OperatorCrash);
                let again = self.rng.between(SECOND, 4 * SECOND);
                self.kill_operator(which, Some(again));
            }
            4..7 => {
                let long = self.rng.permille(150);
                self.record_fault(if long {
                    FaultKind::LongOperatorPause
                } else {
                    FaultKind::OperatorPause
                });
                let max = if long { 60 } else { 10 };
                let span = self.rng.between(200 * MS, max * SECOND);
                self.operators[which].paused_until = self.now + span;
            }
            _ => {
                let primary_proc = self.primary();
                let (Some(primary_host), host) =
                    (self.host_of(primary_proc), self.operators[which].host)
                else {
                    return;
                };
                if primary_host == host {
                    return;
                }
                self.record_fault(FaultKind::OperatorPartitioned);
                self.net.set_blocked(host, primary_host, true);
                self.net.set_blocked(primary_host, host, true);
                let span = self.span();
                self.schedule(
                    span,
                    Event::Fault(FaultEvent::LinkHeals(host, primary_host)),
                );
            }
        }
    }

    fn inject_disk_fault(&mut self) {
        let Some(proc) = self.victim() else { return };
        let Some(at) = self.proc(proc).map(|process| process.volume) else {
            return;
        };
        let span = self.span();
        match self.rng.below(12) {
            0..3 => {
                self.record_fault(FaultKind::SlowDisk);
                let max = self.rng.between(10 * MS, 600 * MS);
                self.volumes[at].health = Health::Slow(max);
            }
            3..6 => {
                self.record_fault(FaultKind::HungDisk);
                self.volumes[at].health = Health::Hung;
            }
            6..8 => {
                self.volumes[at].fail_next_sync = true;
            }
            8..10 => {
                self.volumes[at].crash_on_write = true;
            }
            _ => {
                self.record_fault(FaultKind::DiskFull);
                self.volumes[at].full = true;
            }
        }
        self.schedule(span, Event::Fault(FaultEvent::DiskHeals(at)));
    }

    fn inject_pod_fault(&mut self) {
        let Some(proc) = self.victim() else { return };
        let Some(process) = self.proc(proc) else {
            return;
        };
        let at = process.volume;
        let name = process.node.name.clone();
        let uid = process.pod_uid.clone();
        match self.rng.below(10) {
            0..4 => {
                self.record_fault(FaultKind::PodDeleted);
                self.delete_pod_object(&name, &uid);
            }
            4 => self.force_delete(proc, &name, &uid),
            5 => {
                self.record_fault(FaultKind::AllPodsDeleted);
                let pods: Vec<(String, String)> = self
                    .api
                    .objects
                    .pods
                    .iter()
                    .map(|(name, pod)| (name.clone(), pod.uid.clone()))
                    .collect();
                for (name, uid) in pods {
                    self.delete_pod_object(&name, &uid);
                }
            }
            _ => {
                if !self.may_lose(at) || !self.api.up {
                    return;
                }
                self.record_fault(FaultKind::VolumeLost);
                self.faults.last_volume_fault = self.now;
                self.lose_volume(proc, at, &name);
            }
        }
    }

    /// Partitions a host from the API server and force-deletes its pod, so the process keeps
    /// running.
    fn force_delete(&mut self, proc: ProcRef, name: &str, uid: &str) {
        let (Some(host), site) = (self.host_of(Some(proc)), self.api_site()) else {
            return;
        };
        if !self.api.up {
            return;
        }
        self.record_fault(FaultKind::PodForceDeleted);
        self.net.set_blocked(host, site, true);
        self.net.set_blocked(site, host, true);
        let span = self.span();
        self.schedule(span, Event::Fault(FaultEvent::LinkHeals(host, site)));
        self.apply_as_admin(ApiRequest::DeletePod(name.to_owned(), uid.to_owned(), true));
    }

    fn delete_pod_object(&mut self, name: &str, uid: &str) {
        if self.api.up {
            self.admin_deletes_pod(name, uid);
        }
    }
}

//! A year of routine work, without its idle time.

use std::fmt::Debug;

use jiff::civil::{Date, Weekday, date};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ToSpan};
use serde_json::json;
use standby_api::reasons::EventReason;
use standby_operator_core::model::{KvHash, ScrubPass};
use standby_operator_core::resources::ca_rotation::Step;

use super::certificates::Certificates;
use super::{Healthy, PRODUCTION_ETCD, PRODUCTION_ZEO};
use crate::simulation::MIB;

/// The default time of base backups, 02:00, is skipped here in March and repeated in October.
const ZONE: &str = "Europe/Berlin";
/// The history that a day adds, until a pack or a compaction removes it.
const DAILY_GROWTH: u64 = 100 * MIB;

/// The default of `spec.backup.archiveInterval`.
const ARCHIVE_INTERVAL_MS: u64 = 10_000;

/// What must not grow with age. Values are counted in fields, so that longer numbers make no difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Size {
    status: usize,
    view: usize,
    reconciler: usize,
    objects: usize,
    pvc_bytes: u64,
}

impl Healthy {
    fn size(&self) -> Size {
        let sim = &self.sim;
        let fields = |value: &dyn Debug| format!("{value:?}").matches(", ").count();
        Size {
            status: fields(sim.status()),
            view: fields(&sim.view),
            reconciler: fields(&sim.operator.reconciler),
            objects: sim.pods.len() + sim.pvcs.len() + sim.volumes.len() + sim.backups.pods.len(),
            pvc_bytes: sim.pvcs.values().map(|pvc| pvc.bytes).sum(),
        }
    }

    /// Every node verifies its files, and compares its hash with the others.
    fn scrub(&mut self) {
        let revision = self.sim.acknowledged.len().try_into().expect("few writes");
        for volume in self.sim.volumes.values_mut() {
            volume.scrub.pass = Some(ScrubPass::default());
            volume.scrub.proposed_revision = revision;
        }
        self.step();
        let wall = self.wall();
        for volume in self.sim.volumes.values_mut() {
            let scrub = &mut volume.scrub;
            (scrub.pass, scrub.last_clean) = (None, Some(wall));
            scrub.hash = Some(KvHash {
                revision,
                ..KvHash::default()
            });
        }
        self.step();
    }

    fn live_through(&mut self, day: Date, zone: &TimeZone) {
        let at = |hour| -> Timestamp {
            let local = day.at(hour, 0, 0, 0).to_zoned(zone.clone());
            local.expect("a time").timestamp()
        };
        let (mut time, morning) = (at(0), at(5));
        let is_clock_changed = morning.duration_since(time) != SignedDuration::from_hours(5);
        while is_clock_changed && time < morning {
            self.skip_to(time);
            self.step();
            self.settle();
            time += SignedDuration::from_mins(10);
        }
        self.sim.store.disk += DAILY_GROWTH;
        self.skip_to(morning);
        // The operator asks for the base backup, and sees it ahead of the log until the next upload.
        self.step();
        self.step();
        self.sim.advance(ARCHIVE_INTERVAL_MS);
        self.settle();
        match day.weekday() {
            Weekday::Wednesday => self.scrub(),
            Weekday::Saturday => self.sim.store.disk = 0,
            _ => {}
        }
    }
}

fn live_through_a_year(sample: &str) {
    let zone = TimeZoneDatabase::bundled().get(ZONE).expect("a time zone");
    let mut cluster = Healthy::new(sample);
    let schedule = json!({"timeZone": ZONE});
    cluster
        .sim
        .patch(&json!({"backup": {"base": schedule, "verify": schedule}}));
    cluster.settle();
    cluster.events.clear();
    let spec = cluster.sim.spec().clone();
    let mut certificates = Certificates::with_old_ca(&spec, cluster.wall());
    let ca_before = certificates.ca.data.clone().expect("a CA");

    let mut sizes = Vec::new();
    for day in date(2027, 1, 2).series(1.day()).take(365) {
        cluster.live_through(day, &zone);
        certificates.renew(&spec, cluster.wall());
        match day.day() {
            5 => cluster.upgrade_operator(&format!("node:1.{}", day.month())),
            10 => cluster.drain_hosts(),
            12 => sizes.push(cluster.size()),
            26 => assert_eq!(Some(&cluster.size()), sizes.last(), "{day}"),
            _ => {}
        }
    }

    assert_eq!(cluster.count(EventReason::BackupCompleted), 365);
    assert_eq!(cluster.count(EventReason::BackupVerified), 52);
    let rotation = [
        Step::Introduce,
        Step::Settle,
        Step::Switch,
        Step::Settle,
        Step::Drop,
    ];
    assert_eq!(certificates.steps, rotation);
    // Each is issued at first and in three steps of the rotation. All but the client's then become due.
    assert_eq!(certificates.issued, [4, 5, 5, 5]);
    let ca_after = certificates.ca.data.expect("a CA");
    assert!(ca_after != ca_before && ca_after.keys().eq(ca_before.keys()));
    // By July, every list in the status has reached its limit. Only what is stored outlasts an upgrade.
    let stored = |size: &Size| (size.status, size.view, size.objects, size.pvc_bytes);
    let is_flat = sizes[6..]
        .iter()
        .all(|size| stored(size) == stored(&sizes[6]));
    assert!(is_flat, "{sizes:#?}");
}

#[test]
fn the_etcd_production_sample_is_silent_and_does_not_grow_in_a_year() {
    live_through_a_year(PRODUCTION_ETCD);
}

#[test]
fn the_zeo_production_sample_is_silent_and_does_not_grow_in_a_year() {
    live_through_a_year(PRODUCTION_ZEO);
}

#[test]
fn a_daily_schedule_is_due_once_in_a_night_that_changes_the_clock() {
    for night in ["2027-03-27T21:00:00Z", "2027-10-30T21:00:00Z"] {
        for schedule in ["30 1 * * *", "0 2 * * *", "30 2 * * *", "0 3 * * *"] {
            let mut cluster = Healthy::new(PRODUCTION_ETCD);
            let base = json!({"schedule": schedule, "timeZone": ZONE});
            cluster.sim.patch(&json!({"backup": {"base": base}}));
            cluster.step();
            let archive = cluster.sim.spec().backups.archive.as_ref().unwrap();
            let start: Timestamp = night.parse().unwrap();
            let times = start.series(5.minutes()).take(12 * 8);
            let due = times.map(|wall| {
                let due = archive.base.last_due(wall).unwrap();
                assert!(due <= wall, "{schedule}: {due} at {wall}");
                due
            });
            let mut due: Vec<_> = due.collect();
            due.dedup();
            assert!(due.len() == 2 && due.is_sorted(), "{schedule}: {due:?}");
        }
    }
}

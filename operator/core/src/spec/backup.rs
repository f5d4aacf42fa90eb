//! Validates `spec.backup` and `spec.bootstrap`.

use std::net::Ipv6Addr;
use std::num::NonZeroU16;
use std::ops::RangeInclusive;

use croner::Cron;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};
use standby_api::backup::{Backup, Bootstrap, OnCreate, Restore, Revisions, Store};
use standby_api::migration::EtcdSource;
use standby_api::{Interface, Resources, StandbyClusterSpec};

use super::groups::member_of;
use super::invalid::{Invalid, check_memory_limit};
use super::policy::parse_occurring;

const INTERVAL: RangeInclusive<SignedDuration> =
    SignedDuration::from_secs(1)..=SignedDuration::from_hours(1);
const RETENTION: RangeInclusive<SignedDuration> =
    SignedDuration::from_hours(1)..=SignedDuration::from_hours(100 * 366 * 24);

/// A cluster's backups, and the data that it starts with.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Backups {
    /// `spec.backup`, if it is set and valid.
    pub archive: Option<Archive>,
    /// `spec.bootstrap`. It is kept even if invalid, so that the cluster never starts empty.
    pub bootstrap: Option<Box<Bootstrap>>,
    /// `spec.backup.onCreate`, if there is a `spec.backup`. It is set even if that is invalid, so that the
    /// cluster does not start without its archives.
    pub on_create: Option<OnCreate>,
}

impl Backups {
    /// The etcd that the cluster follows until its cutover.
    #[must_use]
    pub fn followed(&self) -> Option<&EtcdSource> {
        self.bootstrap.as_ref()?.followed()
    }
}

/// The validated `spec.backup`.
#[derive(Clone, Debug, PartialEq)]
pub struct Archive {
    /// Where backups are stored.
    pub store: Store,
    /// When base backups are taken.
    pub base: Schedule,
    /// When backups are verified, unless that is disabled.
    pub verify: Option<Schedule>,
    /// The storage class of a verification's volume, if it is not that of the nodes.
    pub verify_class: Option<String>,
    /// How often new writes are uploaded.
    pub interval: SignedDuration,
    /// How far back a restore can go.
    pub retention: SignedDuration,
    /// CPU and memory of the archiver.
    pub resources: Resources,
}

/// A cron schedule in a time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
}

impl Schedule {
    /// The last scheduled time that is not after `wall`.
    #[must_use]
    pub fn last_due(&self, wall: Timestamp) -> Option<Timestamp> {
        // The search would carry a fraction of a second over into its result.
        let whole = Timestamp::from_second(wall.as_second()).ok()?;
        let local = whole.to_zoned(self.zone.clone());
        let due = self.cron.find_previous_occurrence(&local, true).ok()?;
        Some(due.timestamp())
    }
}

/// Validates both fields, and appends their errors to `errors`.
pub(super) fn validate(
    name: &str,
    spec: &StandbyClusterSpec,
    errors: &mut Vec<Invalid>,
) -> Backups {
    let mut checker = Checker { name, errors };
    if let Some(bootstrap) = &spec.bootstrap {
        checker.bootstrap(bootstrap, spec.interface);
    }
    Backups {
        archive: spec
            .backup
            .as_ref()
            .and_then(|backup| checker.archive(backup)),
        bootstrap: spec.bootstrap.clone(),
        on_create: (spec.backup.as_ref())
            .map(|backup| backup.on_create.unwrap_or(OnCreate::RestoreIfPresent)),
    }
}

struct Checker<'a> {
    /// The cluster's name.
    name: &'a str,
    errors: &'a mut Vec<Invalid>,
}

impl Checker<'_> {
    fn reject(&mut self, field: &str, problem: &str) {
        self.errors.push(Invalid::field(field, problem));
    }

    fn require(&mut self, holds: bool, field: &str, expected: &str, given: &str) {
        if !holds {
            self.reject(field, &format!("must be {expected}, was {given:?}"));
        }
    }

    fn archive(&mut self, backup: &Backup) -> Option<Archive> {
        let known_errors = self.errors.len();
        self.store("spec.backup.store", &backup.store);
        check_memory_limit(
            self.errors,
            "spec.backup.resources",
            Some(&backup.resources.limits),
        );
        let base = &backup.base;
        let verify = &backup.verify;
        let base = self.schedule("spec.backup.base", &base.schedule, &base.time_zone);
        let verify = self.schedule("spec.backup.verify", &verify.schedule, &verify.time_zone);
        let interval = self.duration(
            "spec.backup.archiveInterval",
            &backup.archive_interval,
            &INTERVAL,
            "a duration between 1s and 1h, such as 10s",
        );
        let retention = self.duration(
            "spec.backup.retention",
            &backup.retention,
            &RETENTION,
            "a duration between 1h and 100 years, such as 30d",
        );
        let archive = Archive {
            store: backup.store.clone(),
            base: base?,
            verify: verify.filter(|_| backup.verify.enabled),
            verify_class: backup.verify.storage_class_name.clone(),
            interval: interval?,
            retention: retention?,
            resources: backup.resources.clone(),
        };
        (self.errors.len() == known_errors).then_some(archive)
    }

    fn duration(
        &mut self,
        field: &str,
        text: &str,
        range: &RangeInclusive<SignedDuration>,
        expected: &str,
    ) -> Option<SignedDuration> {
        let parsed = (standby_core::input::duration(text).ok())
            .and_then(|duration| duration.try_into().ok())
            .filter(|duration| range.contains(duration));
        self.require(parsed.is_some(), field, expected, text);
        parsed
    }

    fn schedule(&mut self, field: &str, schedule: &str, time_zone: &str) -> Option<Schedule> {
        let cron = parse_occurring(schedule).ok();
        let expected = "five fields of cron (minute hour day month weekday) for a date that occurs";
        let path = format!("{field}.schedule");
        self.require(cron.is_some(), &path, expected, schedule);
        let zone = TimeZoneDatabase::bundled().get(time_zone).ok();
        let expected = "a name of the IANA database, such as Europe/Berlin";
        let path = format!("{field}.timeZone");
        self.require(zone.is_some(), &path, expected, time_zone);
        Some(Schedule {
            cron: cron?,
            zone: zone?,
        })
    }

    fn store(&mut self, field: &str, store: &Store) {
        match &store.volume {
            Some(volume) => self.volume(field, store, &volume.claim_name),
            None => self.bucket(field, store),
        }
        if store.require_encryption == Some(true) && store.encryption_secret.is_none() {
            self.reject(
                &format!("{field}.requireEncryption"),
                "needs encryptionSecret",
            );
        }
    }

    fn volume(&mut self, field: &str, store: &Store, claim: &str) {
        let prefix = store.url.strip_prefix("file:///");
        let prefix = prefix.map(|prefix| prefix.trim_end_matches('/'));
        let is_valid = prefix.is_some_and(|prefix| prefix.is_empty() || is_path(prefix));
        let expected = "file:/// and an optional prefix without . or .., because volume is set";
        if store.url.contains(['@', '?']) {
            self.reject(&format!("{field}.url"), "must not contain @ or ?");
        } else {
            self.require(is_valid, &format!("{field}.url"), expected, &store.url);
        }
        for (name, is_set) in [
            ("credentialsSecret", store.credentials_secret.is_some()),
            ("workloadIdentity", store.workload_identity.is_some()),
            ("endpoint", store.endpoint.is_some()),
            ("region", store.region.is_some()),
            ("addressing", store.addressing.is_some()),
            ("caSecret", store.ca_secret.is_some()),
            (
                "serverSideEncryption",
                store.server_side_encryption.is_some(),
            ),
            ("kmsKeyId", store.kms_key_id.is_some()),
        ] {
            if is_set {
                self.reject(&format!("{field}.{name}"), "does not apply to a volume");
            }
        }
        let serial = claim
            .strip_prefix(self.name)
            .and_then(|rest| rest.strip_prefix('-'));
        let is_node_name = serial.is_some_and(|serial| serial.parse::<u32>().is_ok())
            || member_of(self.name, claim).is_some();
        let expected = "a PVC of its own, without the name of a node (NAME-1, NAME-GROUP-1)";
        let field = format!("{field}.volume.claimName");
        self.require(!is_node_name, &field, expected, claim);
    }

    fn bucket(&mut self, field: &str, store: &Store) {
        let urls = [
            (
                "url",
                Some(&store.url),
                &["s3", "gs", "az"][..],
                "s3://, gs:// or az://, a bucket and an optional prefix (file:/// needs volume)",
            ),
            (
                "endpoint",
                store.endpoint.as_ref(),
                &["https", "http"][..],
                "https:// or http:// and a host",
            ),
        ];
        for (name, url, schemes, expected) in urls {
            let (Some(url), field) = (url, format!("{field}.{name}")) else {
                continue;
            };
            let (scheme, path) = url.split_once("://").unwrap_or_default();
            if path.contains(['@', '?']) {
                // The value is not quoted, because it may hold a password or a token.
                self.reject(&field, "must not contain @ or ?; use credentialsSecret");
            } else {
                let is_valid = schemes.contains(&scheme) && is_path(path.trim_end_matches('/'));
                self.require(is_valid, &field, expected, url);
            }
        }
        if store.credentials_secret.is_some() == store.workload_identity.is_some() {
            let problem = "needs exactly one of credentialsSecret and workloadIdentity";
            self.reject(field, problem);
        }
        let encryption = store.server_side_encryption.as_deref();
        for (name, is_set) in [
            ("addressing", store.addressing.is_some()),
            ("serverSideEncryption", encryption.is_some()),
        ] {
            if is_set && !store.url.starts_with("s3://") {
                self.reject(&format!("{field}.{name}"), "needs an s3:// URL");
            }
        }
        if store.kms_key_id.is_some() && !encryption.is_some_and(|kind| kind.starts_with("aws:kms"))
        {
            self.reject(
                &format!("{field}.kmsKeyId"),
                "needs serverSideEncryption aws:kms or aws:kms:dsse",
            );
        }
        if let Some(identity) = &store.workload_identity
            && identity.service_account_name.is_some()
            && !identity.service_account_annotations.is_empty()
        {
            let field = format!("{field}.workloadIdentity.serviceAccountAnnotations");
            self.reject(
                &field,
                "does not apply with serviceAccountName; annotate that account itself",
            );
        }
    }

    fn bootstrap(&mut self, bootstrap: &Bootstrap, interface: Interface) {
        match (
            &bootstrap.restore,
            &bootstrap.etcd_snapshot,
            &bootstrap.etcd,
        ) {
            (Some(restore), None, None) => self.restore(restore, interface),
            (None, None, Some(source)) => self.etcd(source, interface),
            (None, Some(snapshot), None) => {
                self.needs("spec.bootstrap.etcdSnapshot", Interface::Etcd, interface);
                self.store("spec.bootstrap.etcdSnapshot.store", &snapshot.store);
                if snapshot.store.require_encryption == Some(true) {
                    let field = "spec.bootstrap.etcdSnapshot.store.requireEncryption";
                    self.reject(field, "cannot be met: snapshots of etcd are not encrypted");
                }
                let field = "spec.bootstrap.etcdSnapshot.path";
                let path = &snapshot.path;
                let expected = "a relative path, such as snapshots/etcd.db";
                self.require(is_path(path), field, expected, path);
            }
            _ => self.reject(
                "spec.bootstrap",
                "needs exactly one of restore, etcdSnapshot and etcd",
            ),
        }
    }

    fn etcd(&mut self, source: &EtcdSource, interface: Interface) {
        self.needs("spec.bootstrap.etcd", Interface::Etcd, interface);
        let field = "spec.bootstrap.etcd.endpoints";
        if source.endpoints.is_empty() {
            self.reject(field, "must not be empty");
        }
        for url in &source.endpoints {
            if url.contains(['@', '?']) {
                self.reject(field, "must not contain @ or ?; use credentialsSecret");
            } else {
                let expected = "http://HOST:PORT or https://HOST:PORT";
                self.require(is_endpoint(url), field, expected, url);
            }
        }
        if source.follow && source.effective_revisions() != Revisions::Keep {
            self.reject("spec.bootstrap.etcd.follow", "needs revisions: Keep");
        }
    }

    fn restore(&mut self, restore: &Restore, interface: Interface) {
        self.store("spec.bootstrap.restore.store", &restore.store);
        for (name, value) in [
            ("namespace", &restore.namespace),
            ("name", &restore.name),
            ("clusterId", &restore.cluster_id),
        ] {
            let Some(value) = value else { continue };
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
            let field = format!("spec.bootstrap.restore.{name}");
            let is_valid = !value.is_empty() && value.bytes().all(is_allowed);
            self.require(is_valid, &field, "letters, digits and -", value);
        }
        let Some(target) = &restore.target else {
            return;
        };
        match (&target.time, target.revision, &target.tid) {
            (Some(time), None, None) => self.require(
                time.parse::<Timestamp>().is_ok(),
                "spec.bootstrap.restore.target.time",
                "RFC 3339 with a zone, such as 2026-12-01T09:30:00Z",
                time,
            ),
            (None, Some(_), None) => {
                let field = "spec.bootstrap.restore.target.revision";
                self.needs(field, Interface::Etcd, interface);
            }
            (None, None, Some(_)) => {
                let field = "spec.bootstrap.restore.target.tid";
                self.needs(field, Interface::Zeo, interface);
            }
            _ => self.reject(
                "spec.bootstrap.restore.target",
                "needs exactly one of time, revision and tid",
            ),
        }
    }

    fn needs(&mut self, field: &'static str, needs: Interface, given: Interface) {
        if needs != given {
            self.errors
                .push(Invalid::other_interface(field, needs, given));
        }
    }
}

fn is_endpoint(url: &str) -> bool {
    let (scheme, address) = url
        .trim_end_matches('/')
        .split_once("://")
        .unwrap_or_default();
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_host = match host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(is_in_name),
    };
    matches!(scheme, "http" | "https") && is_host && port.parse::<NonZeroU16>().is_ok()
}

/// Whether `path` consists of segments that every store takes literally.
fn is_path(path: &str) -> bool {
    let is_special = |c: char| c.is_control() || c.is_whitespace() || c == '#';
    let is_plain = |segment| !matches!(segment, "" | "." | "..");
    path.split('/').all(is_plain) && !path.contains(is_special)
}

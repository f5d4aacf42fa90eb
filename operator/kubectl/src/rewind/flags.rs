//! Interprets the flags of `rewind`.

use std::path::Path;

use jiff::Timestamp;
use standby_api::Interface;
use standby_rewind::etcd::{Direction, Keys};

use crate::cli::Rewind;
use crate::error::{Error, Result};

/// The point in a cluster's history that the flags name.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Time(Timestamp),
    Revision(i64),
    BeforeRevision(i64),
    Tid(u64),
    BeforeTid(u64),
}

/// `None` if the data comes from a copy or a file.
pub(super) fn target(args: &Rewind, interface: Interface) -> Result<Option<Target>> {
    let Some(before) = args.before else {
        let time = args.time.map(|time| Target::Time(time.at));
        let revision = args.revision.map(Target::Revision);
        return Ok(time.or(revision).or(args.tid.map(Target::Tid)));
    };
    let (target, valid) = match interface {
        Interface::Etcd => (
            (before.revision.filter(|revision| *revision > 1)).map(Target::BeforeRevision),
            "a revision above 1, in decimal",
        ),
        Interface::Zeo => (
            before.tid.map(Target::BeforeTid),
            "at most 16 hexadecimal digits",
        ),
    };
    let invalid = || {
        Error::Usage(format!(
            "with interface: {interface:?}, --before must be {valid}"
        ))
    };
    target.map(Some).ok_or_else(invalid)
}

/// The first of the given flags that applies only to etcd.
pub(super) fn first_for_etcd(args: &Rewind) -> Option<&'static str> {
    first_given(&[
        ("--key", args.key.is_some()),
        ("--prefix", args.prefix.is_some()),
        ("--revision", args.revision.is_some()),
        ("--resume", args.resume.is_some()),
        ("--undo", args.undo.is_some()),
        ("--missing-only", args.missing_only),
        ("--skip-conflicts", args.skip_conflicts),
        ("--with-clients", args.with_clients),
        ("--file", args.file.is_some()),
        ("--password-file", args.password_file.is_some()),
    ])
}

/// The first of the given flags that applies only to ZEO.
pub(super) fn first_for_zeo(args: &Rewind) -> Option<&'static str> {
    first_given(&[
        ("--tid", args.tid.is_some()),
        ("--skip-check", args.skip_check),
        ("--allow-unrelated", args.allow_unrelated),
    ])
}

fn first_given(flags: &[(&'static str, bool)]) -> Option<&'static str> {
    let (flag, _) = flags.iter().find(|(_, is_given)| *is_given)?;
    Some(flag)
}

/// The keys that `--key`, `--prefix` or `--all` selects.
pub(super) fn keys(args: &Rewind) -> Option<Keys> {
    if let Some(key) = &args.key {
        Some(Keys::One(key.to_vec()))
    } else if let Some(prefix) = &args.prefix {
        Some(Keys::Prefix(prefix.to_vec()))
    } else {
        args.all.then_some(Keys::All)
    }
}

/// The file of an earlier run that `--resume` or `--undo` names, and which of the two was given.
pub(super) fn saved_file(args: &Rewind) -> Option<(&Path, Direction)> {
    match (&args.resume, &args.undo) {
        (Some(file), _) => Some((file, Direction::Resume)),
        (None, Some(file)) => Some((file, Direction::Undo)),
        (None, None) => None,
    }
}

//! Spells out the rewinds that the user can run next, quoted for a shell.

use std::path::Path;

use standby_core::input;
use standby_diagnosis::limits::{NAME_BYTES_MAX, ROWS_DEFAULT};
use standby_diagnosis::text::escape;

use super::Run;
use super::flags::Target;
use crate::cluster::full_name;
use crate::limits::WAIT_BACKUP_DEFAULT;
use crate::output::quoted;

fn text_flag(flag: &str, text: &str) -> String {
    format!("{flag}={}", quoted(text))
}

fn path_flag(flag: &str, path: &Path) -> String {
    text_flag(flag, &path.display().to_string())
}

/// [`escape`] alone would truncate a long key.
fn key_flag(flag: &str, key: &[u8]) -> String {
    let text: String = key.chunks(NAME_BYTES_MAX).map(escape).collect();
    text_flag(flag, &text)
}

impl Run<'_> {
    /// The command that applies a rewind with `flags`, in the same Kubernetes and as the same etcd user.
    pub fn command(&self, flags: &str) -> String {
        let (args, name) = (self.args, full_name(self.cluster));
        let mut words = vec![format!("kubectl standby rewind {name} {flags}")];
        words.extend(args.with_clients.then(|| "--with-clients".to_owned()));
        words.extend(args.user.iter().map(|user| text_flag("--user", user)));
        words.extend((args.password_file.iter()).map(|path| path_flag("--password-file", path)));
        words.extend(self.api.kubectl.repeated_flags());
        words.push(format!("--apply --cluster {name}"));
        words.join(" ")
    }

    /// The command that resumes or undoes the rewind in `file`.
    pub fn file_command(&self, file: &Path, flag: &str) -> String {
        self.command(&path_flag(flag, file))
    }

    /// The command that applies this rewind, with an absolute time.
    pub fn apply_command(&self) -> String {
        let args = self.args;
        let switch = |flag: &str, is_given: bool| is_given.then(|| flag.to_owned());
        let target = self.target.map(|target| match target {
            Target::Time(time) => format!("--time {time}"),
            Target::Revision(revision) => format!("--revision {revision}"),
            Target::BeforeRevision(revision) => format!("--before {revision}"),
            Target::Tid(tid) => format!("--tid {tid:#018x}"),
            Target::BeforeTid(tid) => format!("--before {tid:#018x}"),
        });
        let has_timeout = input::duration(WAIT_BACKUP_DEFAULT) != Ok(args.timeout);
        let words = [
            args.key.as_ref().map(|key| key_flag("--key", key)),
            args.prefix.as_ref().map(|key| key_flag("--prefix", key)),
            switch("--all", args.all),
            target,
            args.from.as_ref().map(|copy| text_flag("--from", copy)),
            args.resume.as_ref().map(|path| path_flag("--resume", path)),
            args.undo.as_ref().map(|path| path_flag("--undo", path)),
            switch("--missing-only", args.missing_only),
            switch("--skip-conflicts", args.skip_conflicts),
            switch("--allow-unrelated", args.allow_unrelated),
            switch("--skip-check", args.skip_check),
            args.file.as_ref().map(|path| path_flag("--file", path)),
            (args.limit != ROWS_DEFAULT).then(|| format!("--limit {}", args.limit)),
            has_timeout.then(|| format!("--timeout {}s", args.timeout.as_secs().max(1))),
        ];
        self.command(&Vec::from_iter(words.into_iter().flatten()).join(" "))
    }
}

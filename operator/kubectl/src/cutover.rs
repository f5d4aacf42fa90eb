//! `cutover`: moves the writes of a followed etcd to the cluster. Once the source may be frozen,
//! any failure aborts the cutover. If the source does not answer, the error says how to go on.

mod steps;

use std::io::{IsTerminal as _, stdin};

use jiff::Timestamp;
use serde::Serialize;
use standby_api::migration::{CutoverStep, MirrorPhase, MirrorStatus};

use self::steps::Steps;
use crate::cli::Cutover;
use crate::client::ApiClient;
use crate::cluster::declined;
use crate::document::Header;
use crate::error::{Error, Result};
use crate::output::quoted;
use crate::render::Render;
use crate::request::check_confirmation;
use crate::terminal;
use crate::text::one_line;

const STILL_SERVES: &str = "etcd refuses writes, but still serves reads and renews leases.";
const LAST_CHOICE: &str = "Yes opens the cluster, which is final. No aborts.";
const FORCE_INTERRUPTED: &str = "the command was interrupted; a forced cutover that was confirmed \
    continues, as `kubectl standby status` shows";
const ALREADY_FINISHED: &str = "the cutover has already finished";

/// Output of `cutover`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CutoverDocument {
    #[serde(flatten)]
    header: Header,
    dry_run: bool,
    message: String,
    mirror: MirrorStatus,
}

impl Render for CutoverDocument {
    fn render(&self, _: Timestamp) -> String {
        let next = match self.mirror.phase {
            MirrorPhase::Finished => {
                "The cluster accepts writes. As long as etcd runs, it serves stale reads."
            }
            phase if phase.is_cutting_over() => {
                "etcd refuses writes. Stop it and run cutover again, or undo this with --abort."
            }
            _ => "etcd accepts writes, and the cluster follows it.",
        };
        let name = self.header.full_name();
        let message = one_line(&self.message);
        format!("{name}: {message}\n{next}\n")
    }
}

pub(crate) async fn run(client: &ApiClient, args: &Cutover) -> Result<CutoverDocument> {
    if !(args.yes || args.dry_run || args.abort || stdin().is_terminal()) {
        let message = "a cutover needs confirmation: run it on a terminal, or pass --yes";
        return Err(Error::Usage(message.into()));
    }
    let interrupt = terminal::interrupted();
    Box::pin(perform(client, args, terminal::confirm, interrupt)).await
}

/// Performs the verb. `confirm` answers its questions, and `interrupt` stops it.
pub async fn perform(
    client: &ApiClient,
    args: &Cutover,
    confirm: impl AsyncFnMut(&str) -> bool,
    interrupt: impl Future<Output = ()>,
) -> Result<CutoverDocument> {
    let mut steps = Steps::begin(client, args).await?;
    let message = if args.abort {
        let aborted = steps.take(CutoverStep::Abort).await;
        aborted.map_err(|cause| unconfirmed(&steps, cause))?
    } else if steps.is_finished() {
        ALREADY_FINISHED.to_owned()
    } else if args.accept_data_loss {
        tokio::select! {
            biased;
            () = interrupt => return Err(declined(FORCE_INTERRUPTED)),
            result = Box::pin(force(&mut steps, args, confirm)) => result?,
        }
    } else if args.dry_run {
        steps.take(CutoverStep::Check).await?
    } else {
        let result = tokio::select! {
            biased;
            () = interrupt => Err(declined("the cutover was interrupted")),
            result = Box::pin(advance(&mut steps, args, confirm)) => result,
        };
        match result {
            Err(cause) if steps.may_have_frozen() => undo(&mut steps, cause).await?,
            result => result?,
        }
    };
    Ok(CutoverDocument {
        header: Header::of("Cutover", steps.cluster()),
        dry_run: args.dry_run,
        message,
        mirror: steps.mirror().cloned().unwrap_or_default(),
    })
}

async fn advance(
    steps: &mut Steps<'_>,
    args: &Cutover,
    mut confirm: impl AsyncFnMut(&str) -> bool,
) -> Result<String> {
    if !args.yes && !steps.may_have_frozen() {
        let checked = one_line(&steps.take(CutoverStep::Check).await?);
        let endpoints = steps.endpoints();
        if !confirm(&format!(
            "{checked}\nMake the etcd at {endpoints} refuse writes?"
        ))
        .await
        {
            return Err(declined(
                "the cutover was not confirmed, and etcd is unchanged",
            ));
        }
    }
    if args.freeze_only {
        return steps.take(CutoverStep::Freeze).await;
    }
    let (finish, question) = if args.leave_etcd_running {
        (CutoverStep::FinishRunning, "Leave it running?")
    } else {
        let question = "Stop it, and keep its data. Is that done?";
        (CutoverStep::Finish, question)
    };
    if !args.yes {
        let frozen = one_line(&steps.take(CutoverStep::Freeze).await?);
        if !confirm(&format!(
            "{frozen}\n{STILL_SERVES}\n{question} {LAST_CHOICE}"
        ))
        .await
        {
            return Err(declined("the last step was not confirmed"));
        }
    }
    steps.take(finish).await
}

async fn force(
    steps: &mut Steps<'_>,
    args: &Cutover,
    mut confirm: impl AsyncFnMut(&str) -> bool,
) -> Result<String> {
    check_confirmation(steps.cluster(), args.confirm.as_deref().unwrap_or_default())?;
    let question = force_question(&steps.mirror().cloned().unwrap_or_default());
    if !args.yes && !confirm(&question).await {
        return Err(declined("the forced cutover was not confirmed"));
    }
    steps.take(CutoverStep::Force).await
}

fn force_question(mirror: &MirrorStatus) -> String {
    let known = |revision: Option<i64>| {
        revision.map_or("unknown".to_owned(), |revision| revision.to_string())
    };
    let age = mirror
        .lag_ms
        .map(|ms| format!(", and was not known to be current for {} s", ms / 1_000));
    let alternative = if mirror.phase == MirrorPhase::Frozen {
        "etcd is frozen, so a cutover without --accept-data-loss loses nothing once it is stopped.\n"
    } else {
        ""
    };
    format!(
        "The copy has revision {}{}. etcd was last seen at revision {}.\nLater writes are lost, as \
         are changes to users and roles since the first copy. Newer leases may be missing or have a \
         TTL of an hour.\n{alternative}Stop etcd if it runs: nothing keeps it from accepting \
         writes.\nOpen the cluster? This is final.",
        known(mirror.revision),
        age.unwrap_or_default(),
        known(mirror.source_revision),
    )
}

/// Aborts the cutover after the failure `cause`. A source that is frozen and stopped keeps its freeze,
/// because the cutover could otherwise be neither undone nor finished. Returns `Ok` only if the
/// cutover turns out to have finished.
async fn undo(steps: &mut Steps<'_>, cause: Error) -> Result<String> {
    match steps.take(CutoverStep::Cancel).await {
        _ if steps.is_finished() => Ok(ALREADY_FINISHED.to_owned()),
        Ok(_) => Err(Error::Cutover {
            cause: Box::new(cause),
            source_state: "the cutover was aborted, and has left no alarm on etcd".to_owned(),
        }),
        Err(_) => Err(unconfirmed(steps, cause)),
    }
}

/// Adds the way out of an abort that the mirror has not confirmed.
fn unconfirmed(steps: &Steps<'_>, cause: Error) -> Error {
    if steps.is_finished() {
        return cause;
    }
    let reported = steps
        .mirror()
        .and_then(|mirror| mirror.thaw_command.clone());
    let command = reported.unwrap_or_else(|| {
        format!(
            "etcdctl --endpoints={} alarm disarm",
            quoted(&steps.endpoints())
        )
    });
    let is_frozen = steps
        .mirror()
        .is_some_and(|mirror| mirror.phase == MirrorPhase::Frozen);
    let without_etcd = if steps.may_have_frozen() && is_frozen {
        "If it is stopped, run the cutover again to finish it.".to_owned()
    } else {
        steps.force_advice()
    };
    Error::Cutover {
        cause: Box::new(cause),
        source_state: format!(
            "etcd may still refuse writes. {without_etcd} To go back to etcd, start it, and run \
             `kubectl standby cutover --abort`. Failing that, and if no client uses the new cluster, \
             run this with etcd's credentials: {command}"
        ),
    }
}

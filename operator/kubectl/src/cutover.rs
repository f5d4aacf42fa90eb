//! `cutover`: moves the writes of a followed etcd to the cluster. Once the source may be frozen,
//! every way out but success aborts the cutover, or says how to thaw the source.

mod steps;

use std::io::{IsTerminal as _, stdin};

use jiff::Timestamp;
use serde::Serialize;
use standby_api::migration::{CutoverStep, MirrorPhase, MirrorStatus};

use self::steps::{Steps, refused};
use crate::cli::{Cutover, Format};
use crate::client::ApiClient;
use crate::document::Header;
use crate::error::{Error, Result};
use crate::output::{ProgressLine, quoted};
use crate::render::{Render, one_line};
use crate::terminal;

const FINISH_QUESTION: &str = "etcd refuses writes, but still serves reads and renews leases. Stop \
    it, or cut its clients off.\nIs that done? Yes opens the cluster, which is final. No aborts.";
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
                "The cluster accepts writes. Keep etcd stopped: it would serve stale reads."
            }
            phase if phase.is_cutting_over() => {
                "etcd refuses writes. Stop it and run cutover again, or undo this with --abort."
            }
            _ => "etcd accepts writes, and the cluster follows it.",
        };
        let (name, message) = (self.header.full_name(), one_line(&self.message));
        format!("{name}: {message}\n{next}\n")
    }
}

pub(crate) async fn run(
    client: &ApiClient,
    args: &Cutover,
    format: Format,
) -> Result<CutoverDocument> {
    if !(args.yes || args.dry_run || args.abort || stdin().is_terminal()) {
        let message = "a cutover needs confirmation: run it on a terminal, or pass --yes";
        return Err(Error::Usage(message.into()));
    }
    let progress = ProgressLine::new(format == Format::Text);
    let interrupt = terminal::interrupted();
    Box::pin(perform(
        client,
        args,
        progress,
        terminal::confirm,
        interrupt,
    ))
    .await
}

/// Performs the verb. `confirm` answers its questions, and `interrupt` stops it.
pub async fn perform(
    client: &ApiClient,
    args: &Cutover,
    progress: ProgressLine,
    confirm: impl AsyncFnMut(&str) -> bool,
    interrupt: impl Future<Output = ()>,
) -> Result<CutoverDocument> {
    let mut steps = Steps::begin(client, args, progress).await?;
    let message = if args.abort {
        let aborted = steps.take(CutoverStep::Abort).await;
        aborted.map_err(|cause| unconfirmed(&steps, cause))?
    } else if steps.is_finished() {
        ALREADY_FINISHED.to_owned()
    } else if args.dry_run {
        steps.take(CutoverStep::Check).await?
    } else {
        let result = tokio::select! {
            biased;
            () = interrupt => Err(refused("the cutover was interrupted")),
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
            return Err(refused(
                "the cutover was not confirmed, and etcd is unchanged",
            ));
        }
    }
    if args.freeze_only {
        return steps.take(CutoverStep::Freeze).await;
    }
    if !args.yes {
        let frozen = one_line(&steps.take(CutoverStep::Freeze).await?);
        if !confirm(&format!("{frozen}\n{FINISH_QUESTION}")).await {
            return Err(refused("the last step was not confirmed"));
        }
    }
    steps.take(CutoverStep::Finish).await
}

/// Aborts after `cause`. Succeeds only if the last step had already taken effect.
async fn undo(steps: &mut Steps<'_>, cause: Error) -> Result<String> {
    match steps.take(CutoverStep::Abort).await {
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
    let reported = steps.mirror().and_then(|it| it.thaw_command.clone());
    let command = reported.unwrap_or_else(|| {
        format!(
            "etcdctl --endpoints={} alarm disarm",
            quoted(&steps.endpoints())
        )
    });
    Error::Cutover {
        cause: Box::new(cause),
        source_state: format!(
            "etcd may still refuse writes. Start it if it is stopped, and run `kubectl standby \
             cutover --abort`. Failing that, and if no client uses the new cluster, run this with \
             etcd's credentials: {command}"
        ),
    }
}

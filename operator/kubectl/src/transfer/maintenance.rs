//! The `check`, `pack` and `end-import` verbs.

use serde::Serialize;
use standby_zeo_transfer::{self as zeo, CheckOptions, PackOptions};

use super::{Document, Target};
use crate::cli::TransferArgs;
use crate::client::ApiClient;
use crate::error::Result;
use crate::progress::ProgressLine;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Checked {
    pub ok: bool,
    last_transaction: String,
    objects: u64,
    blobs: u64,
    bytes: u64,
    problem_count: u64,
    problems: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Packed {
    dry_run: bool,
    until: String,
    objects: u64,
    revisions: u64,
    blobs: u64,
    bytes: u64,
    missing_objects: u64,
}

#[derive(Serialize)]
pub(crate) struct ImportEnded {
    changed: bool,
}

pub(crate) async fn check(
    api: &ApiClient,
    args: &TransferArgs<CheckOptions>,
) -> Result<Document<Checked>> {
    let target = Target::find(api, &args.cluster, true).await?;
    let report = target
        .session(api, async |client| zeo::check(client, &args.options).await)
        .await?;
    let text = report.to_string();
    let result = Checked {
        ok: report.is_ok(),
        last_transaction: report.last.to_string(),
        objects: report.objects,
        blobs: report.blobs,
        bytes: report.bytes,
        problem_count: report.problem_count,
        problems: report.problems,
        warnings: report.warnings,
    };
    Ok(Document::new("Check", &target, text.trim_end(), result))
}

pub(crate) async fn pack(
    api: &ApiClient,
    args: &TransferArgs<PackOptions>,
) -> Result<Document<Packed>> {
    let target = Target::find(api, &args.cluster, false).await?;
    // Nodes get `keepDays` only with a schedule.
    let keep_days = target
        .cluster
        .spec
        .zeo
        .clone()
        .unwrap_or_default()
        .pack
        .keep_days;
    let options = PackOptions {
        days: args.options.days.or(keep_days.try_into().ok()),
        ..args.options
    };
    let _progress = ProgressLine::start("packing");
    let report = target
        .session(api, async |client| zeo::pack(client, &options).await)
        .await?;
    let result = Packed {
        dry_run: report.dry_run,
        until: report.until.to_string(),
        objects: report.objects,
        revisions: report.revisions,
        blobs: report.blobs,
        bytes: report.bytes,
        missing_objects: report.missing_objects,
    };
    let text = report.to_string();
    Ok(Document::new("Pack", &target, text.trim_end(), result))
}

pub(crate) async fn end_import(api: &ApiClient, cluster: &str) -> Result<Document<ImportEnded>> {
    let target = Target::find(api, cluster, false).await?;
    let _progress = ProgressLine::start("ending the import");
    let changed = target.session(api, zeo::end_import).await?;
    let text = if changed {
        "the import is abandoned; commits and packs are accepted again"
    } else {
        "no import is in progress"
    };
    Ok(Document::new(
        "EndImport",
        &target,
        text,
        ImportEnded { changed },
    ))
}

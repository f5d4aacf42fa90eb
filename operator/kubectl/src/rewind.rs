//! `rewind`: checks the flags against the cluster, and runs [`standby_rewind`] on its primary.

mod advice;
mod command;
mod flags;
mod route;
mod scratch;

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube::ResourceExt;
use serde::Serialize;
use standby_api::backup::{BackupStatus, CONDITION_RESTORED};
use standby_api::{Interface, StandbyCluster};
use standby_core::CLOCK_EVERY_MS;
use standby_diagnosis::client::Login;
use standby_rewind::Error as Cause;
use standby_rewind::etcd::{self, Etcd, Keys, Plan};
use standby_rewind::zeo::{self, Zeo};
use standby_rewind::{Display, Report};

use self::flags::Target;
use self::route::Route;
use self::scratch::Scratch;
use crate::cli::Rewind;
use crate::client::ApiClient;
use crate::cluster::{condition, declined, full_name, refused};
use crate::connect::login;
use crate::diagnosis::activity;
use crate::document::Header;
use crate::error::{Error, Result};
use crate::limits::ACTIVITY_WINDOW;
use crate::output::note;
use crate::request::check_confirmation;
use crate::terminal::interrupted;

/// Output of `rewind`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RewindDocument {
    #[serde(flatten)]
    pub header: Header,
    pub interface: Interface,
    pub dry_run: bool,
    /// What `--time` stood for.
    pub time: Option<Timestamp>,
    /// The copy, as `NAMESPACE/NAME`.
    pub from: Option<String>,
    /// The file that was saved or read.
    pub file: Option<String>,
    #[serde(flatten)]
    pub report: Report,
    /// The command that writes what a preview has found.
    pub apply: Option<String>,
    /// The command that undoes what was written.
    pub undo: Option<String>,
}

pub(crate) async fn run(api: &ApiClient, args: &Rewind) -> Result<RewindDocument> {
    let cluster = api.find(Some(&args.cluster)).await?;
    check_flags(&cluster, args)?;
    if let Some(confirm) = &args.confirm {
        check_confirmation(&cluster, confirm)?;
    }
    let target = flags::target(args, cluster.spec.interface)?;
    let run = Run {
        api,
        args,
        cluster: &cluster,
        target,
        copy: None,
    };
    if let Some(time) = args.time.filter(|time| time.is_relative && args.apply) {
        let why =
            "--apply needs an absolute --time, because a relative one has moved since the preview";
        let suggestion = format!(
            "run the command in the preview's last line. This one goes back to {}, which the time \
             stands for now:\n  {}",
            time.at,
            run.apply_command()
        );
        return Err(refused(why.to_owned(), suggestion));
    }
    let copy = match &args.from {
        Some(name) => Some(find_copy(api, name, &cluster).await?),
        None => None,
    };
    let from = async |copy: Option<&StandbyCluster>| Run { copy, ..run }.document().await;
    let scratch = target.and_then(|target| Scratch::new(api, &cluster, args, target));
    match (from(copy.as_ref()).await, scratch) {
        (Err(Error::Rewind { cause, .. }), Some(scratch)) if run.may_be_archived(&cause) => {
            let work = async |copy: &StandbyCluster| from(Some(copy)).await;
            Box::pin(scratch.lend(&cause.to_string(), !args.apply, work)).await
        }
        (result, _) => result,
    }
}

/// Checks that the flags suit the cluster's interface.
fn check_flags(cluster: &StandbyCluster, args: &Rewind) -> Result<()> {
    let interface = cluster.spec.interface;
    let unsuitable = match interface {
        Interface::Etcd => flags::first_for_zeo(args),
        Interface::Zeo => flags::first_for_etcd(args),
    };
    if let Some(flag) = unsuitable {
        let name = full_name(cluster);
        return Err(Error::Usage(format!(
            "{flag} does not apply to {name}, which has interface: {interface:?}"
        )));
    }
    if interface == Interface::Zeo {
        return Ok(());
    }
    if flags::keys(args).is_none() && flags::saved_file(args).is_none() {
        return Err(Error::Usage(
            "select the keys with --key, --prefix or --all".to_owned(),
        ));
    }
    Ok(())
}

/// Finds the cluster that `--from` names. A name without a namespace is looked up in that of `cluster`.
async fn find_copy(
    api: &ApiClient,
    name: &str,
    cluster: &StandbyCluster,
) -> Result<StandbyCluster> {
    let qualified = if name.contains('/') {
        name.to_owned()
    } else {
        format!("{}/{name}", cluster.namespace().unwrap_or_default())
    };
    let copy = api.find(Some(&qualified)).await?;
    let problem = if full_name(&copy) == full_name(cluster) {
        "is the cluster itself"
    } else if copy.spec.interface != cluster.spec.interface {
        "has another interface"
    } else {
        return check_restored(&copy).map(|()| copy);
    };
    Err(Error::Usage(format!(
        "--from {} {problem}",
        full_name(&copy)
    )))
}

/// Refuses a copy that may hold other data than its `spec.bootstrap` asks for.
fn check_restored(copy: &StandbyCluster) -> Result<()> {
    let status = copy.status.as_ref();
    let why = match status.and_then(|status| condition(status, CONDITION_RESTORED)) {
        _ if copy.spec.bootstrap.is_none() => return Ok(()),
        Some(restored) if restored.status == "True" => return Ok(()),
        Some(restored) => format!("{}: {}", restored.reason, restored.message),
        None => "its restore has not been reported".to_owned(),
    };
    let why = format!("--from {} is not restored: {why}", full_name(copy));
    let suggestion = "wait for its restore, or restore a copy under a new name";
    Err(refused(why, suggestion))
}

fn archives(cluster: &StandbyCluster) -> Option<&BackupStatus> {
    cluster.status.as_ref()?.backup.as_ref()
}

/// Runs `work`, or fails with `message` when a signal arrives. Dropping `work` then removes its
/// unfinished file and closes its port forwards.
async fn until_interrupted<T>(
    work: impl Future<Output = standby_rewind::Result<T>>,
    message: &str,
) -> standby_rewind::Result<T> {
    tokio::select! {
        biased;
        () = interrupted() => Err(standby_rewind::Error::Failed(message.to_owned())),
        result = Box::pin(work) => result,
    }
}

/// One rewind of `cluster`, whose flags have been checked.
#[derive(Clone, Copy)]
struct Run<'a> {
    api: &'a ApiClient,
    args: &'a Rewind,
    cluster: &'a StandbyCluster,
    target: Option<Target>,
    /// The cluster that `--from` names, or the scratch copy.
    copy: Option<&'a StandbyCluster>,
}

impl<'a> Run<'a> {
    async fn document(&self) -> Result<RewindDocument> {
        let (args, interface) = (self.args, self.cluster.spec.interface);
        let (mut report, file) = if interface == Interface::Zeo {
            (Box::pin(self.zeo()).await?, None)
        } else {
            Box::pin(self.etcd()).await?
        };
        if self.copy.is_some() && args.time.is_some() {
            report.warnings.push(format!(
                "a backup's times are known only roughly, so the earlier state was chosen: writes \
                 of the {CLOCK_EVERY_MS}ms before that time may be reverted too"
            ));
        }
        Ok(RewindDocument {
            header: Header::of("Rewind", self.cluster),
            interface,
            dry_run: !args.apply,
            time: args.time.map(|time| time.at),
            from: self.copy.map(full_name),
            apply: (!args.apply && report.changed() > 0).then(|| self.apply_command()),
            undo: self.undo(&report, file.as_deref()),
            file: file.map(|path| path.display().to_string()),
            report,
        })
    }

    /// Whether the backups may have the target that the cluster's history lacks.
    fn may_be_archived(&self, cause: &Cause) -> bool {
        match cause {
            Cause::Gone(_) => true,
            // A predecessor may have written on after the point that this cluster was restored to.
            Cause::Future(_) => {
                let backup = archives(self.cluster);
                self.args.time.is_none() && backup.is_some_and(|own| !own.predecessors.is_empty())
            }
            _ => false,
        }
    }

    /// Whether the copy was restored from the cluster's own backups. It is then the same database, even
    /// if a pack has left no revision that both have.
    fn is_own_backup(&self) -> bool {
        let Some(copy) = self.copy else {
            return false;
        };
        let source = (copy.status.as_ref()).and_then(|status| status.restored_from.as_ref());
        let is_source = |own: &BackupStatus| {
            let earlier = own.predecessors.iter().map(|earlier| &earlier.cluster_id);
            earlier
                .chain([&own.cluster_id])
                .any(|id| Some(id) == source)
        };
        self.args.from.is_none() || archives(self.cluster).is_some_and(is_source)
    }

    fn display(&self) -> Display {
        Display {
            rows: self.args.limit,
            quiet: self.args.quiet,
        }
    }

    async fn zeo(&self) -> Result<Report> {
        let args = self.args;
        let open = async |cluster: &'a StandbyCluster| {
            Ok::<_, Error>(Zeo {
                primary: Route::open(self.api, cluster).await?,
                storage: cluster.spec.zeo.clone().unwrap_or_default().storage_name,
            })
        };
        let source = match (self.copy, self.target) {
            (Some(copy), Some(Target::BeforeTid(tid))) => {
                zeo::Source::CopyBefore(open(copy).await?, tid)
            }
            (Some(copy), _) => zeo::Source::Copy(open(copy).await?),
            (None, Some(Target::Time(time))) => zeo::Source::Time(time.as_duration().as_secs_f64()),
            (None, Some(Target::Tid(tid))) => zeo::Source::Tid(tid),
            (None, Some(Target::BeforeTid(tid))) => zeo::Source::Before(tid),
            (None, _) => unreachable!("the flags were checked"),
        };
        let options = zeo::Options {
            apply: args.apply,
            skip_check: args.skip_check,
            allow_unrelated: args.allow_unrelated || self.is_own_backup(),
            display: self.display(),
        };
        let work = zeo::rewind(open(self.cluster).await?, source, options);
        let message = "interrupted; a rewind commits all or nothing, and the same command without \
                       --apply shows which";
        let result = until_interrupted(work, message).await;
        result.map_err(|cause| self.explain(cause, None))
    }

    async fn login(&self, cluster: &StandbyCluster) -> Result<Option<Login>> {
        let user = self.args.user.as_deref();
        let password = self.args.password_file.as_deref();
        login(self.api, cluster, user, password).await
    }

    /// Returns the reason to refuse `--apply` if other clients use the keys, or may.
    async fn other_clients(&self, login: Option<Login>) -> Result<Option<String>> {
        let keys = match flags::saved_file(self.args) {
            _ if self.args.with_clients => return Ok(None),
            Some((file, _)) => Keys::of_file(file).map_err(|cause| self.explain(cause, None))?,
            None => flags::keys(self.args).expect("the flags were checked"),
        };
        let prefix = match keys {
            // A rewind of one key is atomic.
            Keys::One(_) => return Ok(None),
            Keys::Prefix(prefix) => prefix,
            Keys::All => Vec::new(),
        };
        let finding = match activity(self.api, self.cluster, login, &prefix).await {
            Ok(load) if load.watchers == 0 && load.writes == 0 => return Ok(None),
            Ok(load) => format!(
                "other clients use these keys (watchers: {}, writes in {ACTIVITY_WINDOW:?}: {})",
                load.watchers, load.writes
            ),
            Err(error) => format!(
                "cannot check for other clients of these keys, which needs the root role ({error})"
            ),
        };
        Ok(Some(format!(
            "{finding}; they would see a partial result, on which Kubernetes' garbage collector \
             deletes objects. Stop them, or pass --with-clients"
        )))
    }

    async fn etcd_client(
        &self,
        cluster: &'a StandbyCluster,
        login: Option<Login>,
    ) -> Result<Etcd<Route<'a>>> {
        let route = Route::open(self.api, cluster).await?;
        Ok(Etcd::new(route, login, self.display()))
    }

    /// Returns the report, and the file with the old and new values if one was saved or read.
    async fn etcd(&self) -> Result<(Report, Option<PathBuf>)> {
        let login = self.login(self.cluster).await?;
        let mut etcd = self.etcd_client(self.cluster, login.clone()).await?;
        etcd.identity = self.cluster.uid();
        etcd.skips_conflicts = self.args.skip_conflicts;
        let mut obstacle = Box::pin(self.other_clients(login)).await?;
        if let Some(why) = obstacle.take_if(|_| self.args.apply) {
            return Err(declined(why));
        }
        let plan = self.plan(&mut etcd).await?;
        let file_to_apply = plan.file().map(Path::to_owned);
        let given_file = flags::saved_file(self.args).map(|(path, _)| path);
        let file = file_to_apply.as_deref().or(given_file).map(Path::to_owned);
        if !self.args.apply {
            let mut report = plan.preview();
            let warning = obstacle.map(|why| format!("--apply would refuse: {why}"));
            report.warnings.extend(warning);
            return Ok((report, file));
        }
        if let Some(path) = &file_to_apply
            && given_file.is_none()
            && !self.args.quiet
        {
            // The user must learn the name even if this process is killed.
            note(&format!(
                "saved the old and new values in {}",
                path.display()
            ));
        }
        let applied = until_interrupted(etcd.apply(plan), "interrupted").await;
        let report = applied.map_err(|cause| self.explain(cause, file_to_apply.as_deref()))?;
        Ok((report, file))
    }

    /// Reads the changes from the file of an earlier run, or finds them by comparing the keys.
    async fn plan(&self, etcd: &mut Etcd<Route<'a>>) -> Result<Plan> {
        let args = self.args;
        let message = "interrupted before anything was written";
        let planned = if let Some((file, direction)) = flags::saved_file(args) {
            until_interrupted(etcd.reopen(file, direction), message).await
        } else {
            let file = args.file.clone().unwrap_or_else(|| {
                let time = Timestamp::now().strftime("%Y%m%d-%H%M%S");
                let name = full_name(self.cluster).replace('/', "-");
                format!("standby-rewind-{name}-{time}.jsonl").into()
            });
            let request = etcd::Request {
                keys: flags::keys(args).expect("the flags were checked"),
                source: match (self.copy, self.target) {
                    (Some(copy), _) => {
                        etcd::Source::Copy(self.etcd_client(copy, self.login(copy).await?).await?)
                    }
                    (None, Some(Target::Time(time))) => etcd::Source::Time(time),
                    (None, Some(Target::Revision(revision))) => etcd::Source::Revision(revision),
                    (None, Some(Target::BeforeRevision(revision))) => {
                        etcd::Source::Before(revision)
                    }
                    (None, _) => unreachable!("the flags were checked"),
                },
                missing_only: args.missing_only,
                file: args.apply.then_some(&file),
            };
            until_interrupted(etcd.compare(request), message).await
        };
        planned.map_err(|cause| self.explain(cause, None))
    }
}

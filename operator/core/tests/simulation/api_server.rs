//! Executes the reconciler's effects on the simulated objects, as the operator's I/O layer and the API server do.

use std::mem;
use std::sync::Arc;

use standby_api::reasons::EventReason;
use standby_api::{check_change, names};
use standby_core::lineage::Survey;
use standby_operator_core::backup::TaskAction;
use standby_operator_core::model::{Action, Event, Exit, PlannedAction, TaskPod};
use standby_operator_core::reconciler::background::{Batch, CachedObjects, WriteError};
use standby_operator_core::reconciler::fleet::admit;
use standby_operator_core::reconciler::{Effect, Input, Round, ViewHints, ViewWrite};
use standby_operator_core::resources::backup::{ANNOTATION_SUBJECT, Task};
use standby_operator_core::resources::pod::{built_from, pod, resource_quota};
use standby_operator_core::resources::pvc::volume_claim;
use standby_operator_core::spec::last_healthy::Revision;
use standby_operator_core::spec::references::Reference;
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::tracker::{Impact, Writer};

use super::operator::{Environment, Operator, Services};
use super::{Pod, Pvc, STEP_MS, Sim, capacity};

const REFUSAL: &str = "a policy refuses the image";

/// What the API server has refused, with its message.
enum Refused {
    Object(String),
    /// The dry run of the successor of a pod, which therefore stays.
    DryRun(String),
}

impl Environment for Sim {
    fn operator(&mut self) -> &mut Operator {
        &mut self.operator
    }

    fn execute(&mut self, effect: &Effect) -> Option<Input> {
        match effect {
            Effect::ReadView(_) => {
                return Some(Input::ViewRead {
                    result: Ok(self.view.clone()),
                    watermark: None,
                });
            }
            Effect::Observe => {
                let slices = Services::default().slices();
                let observation = match self.read_objects() {
                    Some(nodes) => self.observe_with(nodes),
                    None => self.observe(),
                };
                self.remember_reports(&observation);
                return Some(Input::Observed(Box::new(observation), slices));
            }
            Effect::ScheduleBackground { round, actions } => {
                self.run_background(round, actions.clone());
                return Some(Input::BackgroundScheduled { deferred: None });
            }
            Effect::Planned(round) => {
                self.transcribe(&round.plan);
                self.check_plan(round);
                self.balance.record(
                    &round.observation.cluster.namespace,
                    round,
                    self.operator.now,
                );
                self.round = Some(round.clone());
            }
            Effect::WriteView(ViewWrite::Create(object) | ViewWrite::Replace(object)) => {
                let old = self.view.as_ref().map(|view| &view.spec);
                check_change(old, &object.spec).expect("the API server accepts the view");
                self.view = Some(object.clone());
                self.view_response = Some(object.clone());
                self.changed = true;
            }
            Effect::PublishEndpoint(write) => {
                let primary = write.endpoint.primary.as_ref();
                let pod = primary.map(|target| target.pod.clone());
                self.changed |= self.published != pod;
                self.published = pod;
                self.endpoint_responses.push(write.endpoint.family);
            }
            Effect::CommandNodes(commands) => self.command_nodes(commands),
            Effect::Emit(event) => self.events.push(event.clone()),
            Effect::Report(_) | Effect::Wake | Effect::Requeue(_) => {}
        }
        None
    }
}

impl Sim {
    /// Advances time by a step, and lets the operator make and execute one plan.
    pub fn reconcile(&mut self) {
        self.operator.advance(STEP_MS);
        self.events.clear();
        self.run_operator();
    }

    /// Responds to the view writes of the current pass at once, until it ends.
    pub fn finish_pass(&mut self) {
        while self.view_response.is_some() {
            self.run_operator();
        }
    }

    fn run_operator(&mut self) {
        let input = match self.view_response.take() {
            Some(object) => Input::ViewWritten(Ok(object)),
            None => self.prepare_pass(),
        };
        self.drive(input);
        // The reconciler accepts these responses only between passes.
        if self.view_response.is_none() {
            for family in mem::take(&mut self.endpoint_responses) {
                self.drive(Input::EndpointWritten(family, Ok(None)));
            }
        }
    }

    fn prepare_pass(&mut self) -> Input {
        // The operator asks only until the cluster has started, and building the objects takes time.
        let has_spec = self.operator.reconciler.spec().cluster().is_some();
        let is_partial = self.operator.reconciler.spec().is_partial();
        let is_asked = !has_spec || is_partial || self.status().epoch.is_none();
        let adopted_id = is_asked.then(|| self.adopted_id()).flatten();
        let operator = &mut self.operator;
        operator.load_spec(&self.resource, None, adopted_id.as_ref());
        if !self.allows_invalid_spec {
            assert_eq!(operator.reconciler.spec().error(), None, "{}", self.text);
        }
        if operator.reconciler.awaits_slot() {
            let namespace = self.resource.metadata.namespace.as_ref();
            let name = format!("{}/db", namespace.expect("a namespace"));
            let verdict = admit(&name, &self.fleet, &operator.settings);
            let wall = operator.moment().wall;
            operator.reconciler.on_admission(verdict, wall);
        }
        Input::Start(ViewHints {
            cached_epoch: self.view.as_ref().map(|view| view.spec.epoch),
            adopted_epoch: None,
        })
    }

    fn run_background(&mut self, round: &Round, actions: Vec<PlannedAction>) {
        let moment = self.operator.moment();
        self.apply_access(round);
        if self.backups.pods.keys().any(|task| is_for_start(*task)) {
            self.backups.stored.clone_from(&self.resource.status);
        }
        let schedule = self.operator.reconciler.schedule_background(
            round,
            actions,
            &Services::default(),
            self.backups.clone(),
            moment,
        );
        self.events.extend(schedule.events);
        self.archiver = schedule.archiver;
        for batch in schedule.batches {
            let result = match &batch {
                Batch::Route(_) => Ok(()),
                Batch::Groups(batch) => self.apply_all(&batch.actions),
                Batch::Backups(actions) => {
                    self.apply_to_backup_pods(actions);
                    Ok(())
                }
            };
            let refusal = |(Refused::Object(why) | Refused::DryRun(why))| {
                WriteError::Refused(Event::new(EventReason::ObjectRefused, why))
            };
            let events = self.operator.finish_batch(batch, &result.map_err(refusal));
            self.events.extend(events);
        }
        self.run_own_batch(schedule.actions);
        self.check_user_objects();
        self.resource.status = Some(schedule.status);
        self.status_at = moment.now;
    }

    /// Reports a missing Secret, as the operator does when it applies the objects of the spec.
    fn check_user_objects(&mut self) {
        let now = self.now();
        let problem = self.missing_user_object(self.spec());
        let refusals = self.operator.reconciler.refusals();
        match problem {
            Some(problem) => refusals.refused(Writer::UserObjects, Impact::Indirect, problem, now),
            None => refusals.clear(Writer::UserObjects),
        }
    }

    /// The operator's message about the first object that `cluster` names and that does not exist.
    fn missing_user_object(&self, cluster: &ValidatedCluster) -> Option<String> {
        let mut references =
            standby_operator_core::resources::pod::references(&cluster.pod).into_iter();
        let (field, Reference { kind, name, .. }) =
            references.find(|(_, object)| self.missing_secrets.contains(object.name))?;
        Some(format!(
            "{field}: {kind:?} {name} does not exist, so new pods cannot start"
        ))
    }

    /// Executes the actions that concern the nodes that may take over, and reports the outcome.
    fn run_own_batch(&mut self, actions: Vec<PlannedAction>) {
        let now = self.now();
        if actions.is_empty() || !self.operator.reconciler.background().try_start(now) {
            return;
        }
        let result = self.apply_all(&actions);
        let reconciler = &mut self.operator.reconciler;
        let refusals = reconciler.refusals();
        if let Err(refused) = &result {
            let (writer, why) = match refused {
                Refused::Object(why) => (Writer::Actions, why),
                Refused::DryRun(why) => (Writer::PodCheck, why),
            };
            refusals.refused(writer, Impact::Indirect, why.clone(), now);
        } else if actions.iter().any(|planned| has_dry_run(&planned.action)) {
            refusals.clear(Writer::PodCheck);
        }
        // The planner repeats a refused dry run at its own pace, so that does not fail the batch.
        if matches!(result, Err(Refused::Object(_))) {
            reconciler.background().finish(false, Vec::new(), now);
        } else {
            refusals.clear(Writer::Actions);
            reconciler.background().finish(true, actions, now);
        }
    }

    /// Executes every action, and returns the first failure.
    fn apply_all(&mut self, actions: &[PlannedAction]) -> Result<(), Refused> {
        let mut result = Ok(());
        for planned in actions {
            result = result.and(self.apply(&planned.action));
        }
        result
    }

    fn apply(&mut self, action: &Action) -> Result<(), Refused> {
        match action {
            Action::CreatePvc { node, bytes } => self.create_pvc(node, *bytes),
            Action::CreatePod {
                node,
                revision,
                may_share_host,
            } => self.create_pod(node, *revision, *may_share_host)?,
            Action::DeletePod {
                node,
                uid,
                force,
                replacement,
            } => {
                assert_eq!(self.pods[node].uid, *uid);
                if let Some(replacement) = replacement
                    && let Err(why) = self.check_replacement(node, replacement.revision)
                {
                    if replacement.dry_run {
                        return Err(Refused::DryRun(why));
                    }
                    self.check_expendable(node);
                }
                self.pod_deletions += 1;
                self.delete_pod(node);
                if *force {
                    self.pods.remove(node);
                }
            }
            Action::DiscardView(view) => {
                // The operator remembers the view for a moment, and so may plan this again.
                assert!(self.recorded().is_none_or(|recorded| recorded == *view));
                self.view = None;
            }
            Action::RecordPvcOrigin { node, record } => {
                let pvc = self.pvc_mut(node);
                assert_eq!(pvc.uid, record.pvc_uid);
                let annotations = pvc.metadata.annotations.get_or_insert_default();
                annotations.insert(
                    names::ANNOTATION_ORIGIN.into(),
                    serde_json::json!(record).to_string(),
                );
            }
            Action::DeletePvc { node, uid, .. } | Action::DiscardPvc { node, uid } => {
                assert_eq!(self.pvcs[node].uid, *uid);
                self.delete_pvc(node);
            }
            Action::ExpandPvc { node, .. } if self.refuses_expansion => {
                return Err(Refused::Object(format!("expand PVC {node}: forbidden")));
            }
            Action::ExpandPvc { node, bytes } => self.expand_pvc(node, *bytes),
            Action::OwnPvc { node } => self.pvc_mut(node).owned = true,
            // The remaining actions are no progress by themselves. Every plan of a deletion repeats two of them.
            Action::RetainPvcs { nodes } => {
                for node in nodes {
                    self.changed |= mem::take(&mut self.pvc_mut(node).owned);
                }
                return Ok(());
            }
            Action::Release => return Ok(()),
            Action::LabelPod { node, role } => {
                if let Some(pod) = self.pods.get_mut(node) {
                    pod.role_label = Some((*role).to_owned());
                }
                return Ok(());
            }
            other => unreachable!("no batch here has the action {other}"),
        }
        self.changed = true;
        Ok(())
    }

    pub fn pvc_mut(&mut self, name: &str) -> &mut Pvc {
        self.pvcs.get_mut(name).expect("the node has a PVC")
    }

    fn create_pvc(&mut self, node: &str, bytes: u64) {
        let number = self.next_number();
        let spec = self.spec().for_node(node);
        let pvc = Pvc {
            uid: format!("pvc-{number}"),
            owned: !self.spec().retains(),
            bytes,
            class: spec.storage.storage_class_name.clone(),
            created_for: spec.uid.clone(),
            created_at: Some(self.operator.moment().wall),
            hosts_at_creation: self.eligible_hosts(node),
            never_promoted: spec.never_promoted,
            metadata: volume_claim(self.spec(), node, bytes).metadata,
            ..Pvc::default()
        };
        self.pvcs.entry(node.to_owned()).or_insert(pvc);
    }

    fn expand_pvc(&mut self, node: &str, bytes: u64) {
        let since = self.expands_offline.then_some(self.operator.moment().wall);
        let mounted = self.file_system_bytes(node);
        let pvc = self.pvc_mut(node);
        pvc.bytes = bytes;
        pvc.pending_resize = since.map(|since| (mounted, since));
    }

    /// Builds the node's pod of `revision`, or returns the message with which it is refused.
    fn admit_pod(&self, node: &str, revision: Revision) -> Result<Pod, String> {
        let pod = self.build_pod(node, revision);
        if self.refused.contains(&pod.image) {
            return Err(REFUSAL.to_owned());
        }
        if let Some(why) = self.missing_policy(self.spec().for_node(node).at(revision)) {
            return Err(why);
        }
        self.quota_refusal(&pod).map_or(Ok(pod), Err)
    }

    /// The pod that the node gets under the current spec.
    pub fn desired_pod(&self, node: &str) -> Pod {
        self.build_pod(node, Revision::Desired)
    }

    fn build_pod(&self, node: &str, revision: Revision) -> Pod {
        let cluster = self.spec().for_node(node).at(revision);
        let spec = pod(cluster, node).spec.expect("a pod spec");
        Pod {
            image: cluster.pod.image.clone(),
            cluster: cluster.id.0.clone(),
            memory_limit: capacity::memory_limit(&spec),
            etcd_quota: capacity::flag_bytes(&spec, "--quota-backend-bytes="),
            tenant_quota: capacity::flag_bytes(&spec, "--tenant-quota-bytes="),
            spec: Arc::new(spec),
            built_from: built_from(cluster),
            never_promoted: cluster.never_promoted,
            since: self.now(),
            created_at: Some(self.operator.moment().wall),
            ..Pod::default()
        }
    }

    /// The dry run of the successor of the node's pod, which the quotas still count.
    fn check_replacement(&self, node: &str, revision: Revision) -> Result<(), String> {
        if let Some(why) = self.missing_user_object(self.spec().for_node(node).at(revision)) {
            return Err(format!("pod {node} is kept: {why}"));
        }
        let new = pod(self.spec().for_node(node).at(revision), node);
        let new = new.spec.expect("a pod spec");
        match self.admit_pod(node, revision) {
            Err(why)
                if resource_quota::is_exceeded(&why)
                    && resource_quota::fits_in_place_of(&why, &self.pods[node].spec, &new) =>
            {
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Creates a pod of `revision`, or of the other one if the API server accepts only that.
    fn create_pod(
        &mut self,
        node: &str,
        revision: Revision,
        may_share_host: bool,
    ) -> Result<(), Refused> {
        let mut pod = self.admit_pod(node, revision).or_else(|why| {
            let refused = self.build_pod(node, revision);
            self.refused_specs.insert(refused.built_from);
            let mut revisions = [Revision::LastHealthy, Revision::Desired].into_iter();
            let accepted = revisions.find_map(|revision| self.admit_pod(node, revision).ok());
            accepted.ok_or(Refused::Object(format!("create Pod {node}: {why}")))
        })?;
        let number = self.next_number();
        pod.uid = format!("pod-{number}");
        pod.ip = format!("10.0.{}.{}", number / 256, number % 256);
        pod.hosts_at_creation = self.eligible_hosts(node);
        pod.may_share_host = may_share_host;
        self.check_new_pod(node, &pod);
        self.pods.entry(node.to_owned()).or_insert(pod);
        Ok(())
    }

    /// The pods that archive and verify backups start and stop at once, and do nothing by themselves.
    fn apply_to_backup_pods(&mut self, actions: &[TaskAction]) {
        for action in actions {
            match action {
                TaskAction::Create(task, objects) => {
                    let annotations = objects.pod.metadata.annotations.as_ref();
                    let subject = annotations.and_then(|all| all.get(ANNOTATION_SUBJECT));
                    let has_ended = *task == Task::Survey && self.finishes_surveys;
                    let exit = has_ended.then(|| Exit {
                        succeeded: true,
                        survey: Some(Survey::default()),
                        ..Exit::default()
                    });
                    let pod = TaskPod {
                        created_at: self.operator.moment().wall,
                        subject: subject.cloned(),
                        built_from: objects.built_from().cloned(),
                        running: exit.is_none(),
                        finished: exit.is_some(),
                        exit,
                        ..TaskPod::default()
                    };
                    self.backups.pods.insert(*task, pod);
                    if self.first_seen.is_some() {
                        self.task_pods.insert(*task, objects.pod.clone());
                    }
                    let spec = objects.pod.spec.as_ref().expect("a pod spec");
                    self.archiver_image.clone_from(&spec.containers[0].image);
                }
                TaskAction::Delete { task, .. } => {
                    self.backups.pods.remove(task);
                    self.task_pods.remove(task);
                    self.pod_deletions += u32::from(!is_for_start(*task));
                }
            }
        }
    }
}

fn is_for_start(task: Task) -> bool {
    matches!(task, Task::Survey | Task::SourceSurvey | Task::Restore)
}

fn has_dry_run(action: &Action) -> bool {
    matches!(action, Action::DeletePod { replacement: Some(replacement), .. } if replacement.dry_run)
}

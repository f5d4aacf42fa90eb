//! One site's Kubernetes and operator.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use jiff::Timestamp;
use serde_json::{Value, json};
use standby_api::check_change;
use standby_api::site::SiteStatus;
use standby_api::v1alpha1::reasons::EventReason::{
    GroupOutOfSync, PodCreated, PodDeleted, PvcCreated,
};
use standby_api::v1alpha1::{OrderOutcome, StandbyCluster, StandbyView};
use standby_core::Micros;
use standby_operator_core::model::{Action, Moment, PlannedAction, cluster_facts};
use standby_operator_core::reconciler::{
    CachedSlices, Effect, Input, Reconciler, Round, SpecContext, ViewHints, ViewWrite,
    feed_targets, read_targets,
};
use standby_operator_core::spec::validate::Settings;

use super::nodes::Node;

pub struct Site {
    pub name: &'static str,
    pub resource: StandbyCluster,
    pub view: Option<StandbyView>,
    pub nodes: BTreeMap<String, Node>,
    /// The pods behind the read-only Service and the feed's.
    pub readers: Vec<String>,
    pub feeders: Vec<String>,
    pub deleted_volumes: usize,
    /// The source of UIDs and volume IDs.
    pub counter: u64,
    pub now: Micros,
    reconciler: Reconciler,
    /// The transcript of the last pass.
    last: String,
}

impl Site {
    pub fn new(name: &'static str, uid: &str, spec: &Value) -> Self {
        let object = json!({
            "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
            "metadata": {"name": "db", "namespace": "shop", "uid": uid, "generation": 1},
            "spec": spec,
        });
        Self {
            name,
            resource: serde_json::from_value(object).expect("a cluster"),
            view: None,
            nodes: BTreeMap::new(),
            readers: Vec::new(),
            feeders: Vec::new(),
            deleted_volumes: 0,
            counter: u64::from_str_radix(name, 16).expect("a hex digit") << 8,
            now: Micros::from_millis(100_000),
            reconciler: Reconciler::default(),
            last: String::new(),
        }
    }

    pub fn edit(&mut self, field: &str, value: Value) {
        let mut spec = json!(self.resource.spec);
        spec[field] = value;
        self.resource.spec = serde_json::from_value(spec).expect("a spec");
    }

    pub fn request(&mut self, name: &str, value: &str) {
        let annotations = self.resource.metadata.annotations.get_or_insert_default();
        annotations.insert(format!("standby.dev/{name}"), value.to_owned());
    }

    /// The outcome of the newest request with this name, and its reason.
    pub fn outcome(&self, name: &str) -> (OrderOutcome, &str) {
        let annotations = self.resource.metadata.annotations.as_ref();
        let value = &annotations.expect("a request")[&format!("standby.dev/{name}")];
        let mut rows = self
            .resource
            .status
            .iter()
            .flat_map(|status| &status.orders);
        let row = rows.find(|row| row.order == name && row.value == *value);
        let row = row.expect("an outcome");
        (row.outcome, &row.reason)
    }

    pub fn demote(&mut self, to: &str) {
        let epoch = self.view.as_ref().expect("a view").spec.epoch;
        self.request("demote", &format!("{to}@{epoch}"));
    }

    pub fn force(&mut self) {
        let epoch = self.status().epoch;
        let approval = json!({"cluster": "shop/db", "epoch": epoch, "by": "ada", "why": "fire"});
        self.request("force-promote-site", &approval.to_string());
    }

    pub fn status(&self) -> &SiteStatus {
        let status = self.resource.status.as_ref().expect("a status");
        status.site.as_ref().expect("a site status")
    }

    pub fn token(&self) -> String {
        self.status().token.clone().expect("a token")
    }

    /// A condition as `Status/Reason`.
    pub fn condition(&self, kind: &str) -> String {
        let mut all = self.resource.status.iter().flat_map(|it| &it.conditions);
        let found = all.find(|it| it.type_ == kind).expect("the condition");
        format!("{}/{}", found.status, found.reason)
    }

    pub fn conditions(&self) -> String {
        let all = self.resource.status.iter().flat_map(|it| &it.conditions);
        let all: Vec<String> = all
            .map(|it| format!("{}={}", it.type_, self.condition(&it.type_)))
            .collect();
        format!(
            "{} is {:?}: {}\n",
            self.name,
            self.status().role,
            all.join(" ")
        )
    }

    pub fn restart_operator(&mut self) {
        self.reconciler = Reconciler::default();
    }

    /// Runs one pass, and returns its transcript unless that repeats the last one.
    pub fn reconcile(&mut self) -> String {
        self.now = self.now.plus(Micros::from_millis(2_500));
        let moment = Moment {
            now: self.now,
            wall: Timestamp::UNIX_EPOCH,
        };
        let context = SpecContext {
            settings: &Settings {
                node_image: "node:1".into(),
                operator_namespace: "operators".into(),
                version: "0.1.0".into(),
                ..Settings::default()
            },
            adopted_id: &|| (!self.nodes.is_empty()).then(crate::support::cluster_id),
            highest_serial: &|| 3,
            name_conflict: &|_| None,
        };
        self.reconciler
            .load_spec(&self.resource, None, &context, moment);
        let mut text = String::new();
        let mut input = Some(Input::Start(ViewHints {
            cached_epoch: self.view.as_ref().map(|view| view.spec.epoch),
            adopted_epoch: None,
        }));
        while let Some(next) = input.take() {
            for effect in self.reconciler.handle(next, moment) {
                input = self.execute(effect, moment, &mut text);
            }
        }
        let is_new = text != self.last;
        self.last.clone_from(&text);
        if is_new { text } else { String::new() }
    }

    fn execute(&mut self, effect: Effect, moment: Moment, text: &mut String) -> Option<Input> {
        let mut note = |line: String| writeln!(text, "{}: {line}", self.name).expect("a string");
        match effect {
            Effect::ReadView(_) => {
                let result = Ok(self.view.clone().map(Box::new));
                return Some(Input::ViewRead {
                    result,
                    watermark: None,
                });
            }
            Effect::Observe => {
                let spec = self.reconciler.spec().cluster().expect("a spec");
                let cluster = cluster_facts(spec, &self.resource);
                let observation = self
                    .reconciler
                    .observation(cluster, self.facts(), moment.wall);
                return Some(Input::Observed(
                    Box::new(observation),
                    CachedSlices::default(),
                ));
            }
            Effect::WriteView(ViewWrite::Create(object) | ViewWrite::Replace(object)) => {
                let old = self.view.as_ref().map(|view| &view.spec);
                check_change(old, &object.spec).expect("the API server accepts the view");
                self.view = Some(*object.clone());
                return Some(Input::ViewWritten(Ok(object)));
            }
            Effect::Planned(round) => {
                note(format!("{}: {}", round.plan.phase, round.plan.why));
                if let Some((next, _)) = round.plan.view_to_record() {
                    note(format!("- record {next}"));
                }
            }
            Effect::Emit(event)
                if !matches!(
                    event.reason,
                    PodCreated | PodDeleted | PvcCreated | GroupOutOfSync
                ) =>
            {
                note(format!("! {}", event.reason));
            }
            Effect::CommandNodes(commands) => self.command(&commands),
            Effect::ScheduleBackground { round, actions } => {
                let shown = actions
                    .iter()
                    .filter(|it| !matches!(it.action, Action::LabelPod { .. }));
                shown.for_each(|it| note(format!("- {}: {}", it.action, it.why)));
                self.run_background(&round, &actions, moment);
                return Some(Input::BackgroundScheduled { deferred: None });
            }
            _ => {}
        }
        None
    }

    fn run_background(&mut self, round: &Round, actions: &[PlannedAction], moment: Moment) {
        let spec = self.reconciler.spec().cluster().expect("a spec").clone();
        for planned in actions {
            self.apply(&spec, &planned.action);
        }
        let readers = read_targets(round).into_iter().filter(|it| it.readable);
        self.readers = readers.map(|it| it.pod).collect();
        let feeders = feed_targets(&round.observation).into_iter();
        self.feeders = feeders.map(|it| it.pod).collect();
        self.resource.status = Some(self.reconciler.update_status(round, moment));
    }
}

//! Replication between two sites, each of which is a [simulation](crate::simulation).

mod requests;
mod resources;
mod scenarios;

use std::mem;

use serde_json::{Value, json};
use standby_api::OrderOutcome;
use standby_api::reasons::{EventReason, EventType};
use standby_api::site::SiteStatus;

use crate::simulation::{Sim, Write};

/// Steps after which nothing changes any more, except for the replication lag.
const SETTLE_STEPS: usize = 24;

/// The home site `a`, the site `b`, and the link between them.
struct World {
    a: Sim,
    b: Sim,
    linked: bool,
    /// The writes that either site acknowledged.
    acknowledged: Vec<Write>,
    /// The number of steps in which both sites acknowledged a write.
    split_steps: usize,
    /// The transcripts of both sites, interleaved.
    text: String,
}

fn replica_of(site: &str) -> Value {
    json!({"site": site, "clusterId": "c0ffee", "endpoints": ["other:2383"], "secretName": "up"})
}

impl World {
    /// `b` replicates `a`, and each may take over from the other.
    fn new() -> Self {
        let feeding = |other: &str| {
            let mut site = Sim::create(3, 5);
            site.set_field("feed", json!({"sites": [{"name": other}]}));
            site
        };
        let mut world = Self {
            a: feeding("b"),
            b: feeding("a"),
            linked: true,
            acknowledged: Vec::new(),
            split_steps: 0,
            text: String::new(),
        };
        // The sites must not share any UID or volume ID.
        world.b.resource.metadata.uid = Some("decaf".into());
        world.b.counter = 0xb00;
        world.b.set_field("replicaOf", replica_of("b"));
        world.settle();
        world.a.set_field("replicaOf", replica_of("a"));
        world.settle();
        world.text.clear();
        world
    }

    fn step(&mut self) {
        let mut writes = Vec::new();
        for (name, site) in [("a", &mut self.a), ("b", &mut self.b)] {
            let succeeded = site.writes.succeeded;
            site.step();
            if site.writes.succeeded > succeeded {
                writes.extend(site.acknowledged.last().copied());
            }
            for line in site.take_transcript().lines() {
                self.text += &[name, ": ", line, "\n"].concat();
            }
        }
        self.split_steps += usize::from(writes.len() > 1);
        self.acknowledged.extend(writes);
        self.a.dial("a", &mut self.b, self.linked);
        self.b.dial("b", &mut self.a, self.linked);
    }

    fn settle(&mut self) {
        (0..SETTLE_STEPS).for_each(|_| self.step());
    }

    /// Adds a heading to the transcript, lets the sites settle, and adds their conditions.
    fn run(&mut self, what: &str) {
        self.text += &["== ", what, "\n"].concat();
        self.settle();
        self.text += &(self.a.conditions("a") + &self.b.conditions("b"));
    }
}

impl Sim {
    fn site(&self) -> &SiteStatus {
        self.status().site.as_ref().expect("a site status")
    }

    fn token(&self) -> String {
        self.site().token.clone().expect("a token")
    }

    fn demote(&mut self, to: &str) {
        self.request_in_epoch("demote", to);
    }

    fn force(&mut self) {
        let epoch = self.site().epoch;
        let approval = json!({"cluster": "shop/db", "epoch": epoch, "by": "ada", "why": "fire"});
        self.request("force-promote-site", &approval.to_string());
    }

    /// The outcome of the newest request with this name, and its reason.
    fn outcome(&self, name: &str) -> (OrderOutcome, &str) {
        let annotations = self.resource.metadata.annotations.as_ref();
        let value = &annotations.expect("a request")[&format!("standby.dev/{name}")];
        let mut rows = self.status().orders.iter();
        let row = rows.find(|row| row.order == name && row.value == *value);
        let row = row.expect("an outcome");
        (row.outcome, &row.reason)
    }

    /// Whether there are three volumes, and each has all of `writes`.
    fn has(&self, writes: &[Write]) -> bool {
        let mut logs = self.volumes.values().map(|volume| &volume.log);
        logs.len() == 3 && logs.all(|log| writes.iter().all(|write| log.contains(write)))
    }

    /// The transcript of the last step, with the normal Events that do not merely repeat an action.
    fn take_transcript(&mut self) -> String {
        use EventReason::{PodCreated, PodDeleted, PvcCreated};
        let mut text = mem::take(&mut self.text);
        for event in &self.events {
            let repeats_action = matches!(event.reason, PodCreated | PodDeleted | PvcCreated);
            if event.kind == EventType::Normal && !repeats_action {
                text += &["* ", event.reason.as_str(), "\n"].concat();
            }
        }
        text
    }

    fn conditions(&self, name: &str) -> String {
        let kinds = self
            .status()
            .conditions
            .iter()
            .map(|condition| &condition.type_);
        let all: Vec<String> = kinds
            .map(|kind| format!("{kind}={}", self.condition(kind)))
            .collect();
        format!("{name} is {:?}: {}\n", self.site().role, all.join(" "))
    }
}

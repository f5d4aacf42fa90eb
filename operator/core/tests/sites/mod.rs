//! Replication between sites. Two real reconcilers drive simplified nodes, and every view that they
//! write passes the rules of the API server.

mod nodes;
mod operator;
mod requests;
mod resources;
mod scenarios;

use serde_json::{Value, json};

use self::nodes::Write;
use self::operator::Site;

/// Steps after which nothing changes any more.
const SETTLE_STEPS: usize = 14;

/// The home site `a`, the site `b`, and the link between them.
struct World {
    a: Site,
    b: Site,
    linked: bool,
    /// The writes that either site acknowledged.
    acknowledged: Vec<Write>,
    /// The number of steps in which both sites acknowledged a write.
    split_steps: usize,
    text: String,
}

fn replica_of(site: &str) -> Value {
    json!({"site": site, "clusterId": "c0ffee", "endpoints": ["other:2383"], "secretName": "up"})
}

impl World {
    /// `b` replicates `a`, and each may take over from the other.
    fn new() -> Self {
        let feed = |site: &str| json!({"sites": [{"name": site, "mayTakeOver": true}]});
        let storage = json!({"size": "1Gi"});
        let a = json!({"storage": storage, "feed": feed("b")});
        let b = json!({"storage": storage, "feed": feed("a"), "replicaOf": replica_of("b")});
        let mut world = Self {
            a: Site::new("a", "c0ffee", &a),
            b: Site::new("b", "decaf", &b),
            linked: true,
            acknowledged: Vec::new(),
            split_steps: 0,
            text: String::new(),
        };
        world.settle();
        world.a.edit("replicaOf", replica_of("a"));
        world.settle();
        world.settle();
        world.text.clear();
        world
    }

    fn step(&mut self) {
        let number = self.acknowledged.len();
        let mut writers = 0;
        for site in [&mut self.a, &mut self.b] {
            self.text += &site.reconcile();
            let write = site.write(number + writers);
            writers += usize::from(write.is_some());
            self.acknowledged.extend(write);
        }
        self.split_steps += usize::from(writers > 1);
        self.a.clear_subscribers();
        self.b.clear_subscribers();
        self.a.dial(self.linked.then_some(&mut self.b));
        self.b.dial(self.linked.then_some(&mut self.a));
    }

    fn settle(&mut self) {
        (0..SETTLE_STEPS).for_each(|_| self.step());
    }

    /// Adds a heading to the transcript, lets the sites settle, and adds their conditions.
    fn run(&mut self, what: &str) {
        self.text += &["== ", what, "\n"].concat();
        self.settle();
        self.text += &(self.a.conditions() + &self.b.conditions());
    }
}

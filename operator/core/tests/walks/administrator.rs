//! An administrator who does what `Stalled` and the options say, and nothing else.
//!
//! Deleting data always makes room and involves no operator, so this one raises the limits instead.

use serde_json::{Value, json};
use standby_api::OptionStatus;

use super::changes::{BROKEN, Change, MISTYPED, REFUSED};
use super::faults::{MEMORY_LIMIT_MIB, add_capacity, recover_node};
use crate::simulation::{MIB, Sim};

type Remedy = fn(&mut Sim);

/// The phrases of a message that name an obstacle around the cluster, each with what removes it.
const OBSTACLES: &[(&str, Remedy)] = &[
    ("does not exist, so", |sim| sim.missing_secrets.clear()),
    ("exceeded quota", |sim| sim.quotas.clear()),
    ("NetworkPolicy db", |sim| sim.refuses_policies = false),
    ("Insufficient", add_capacity),
    ("add a host", add_capacity),
];

/// Those that ask for a change of the spec.
const EDITS: &[(&str, Remedy)] = &[
    ("waits for a volume of its storage class", correct_spec),
    ("correct the spec", correct_spec),
    ("a policy refuses", correct_spec),
    ("spec.podTemplate", correct_spec),
    ("timeZone", correct_spec),
    ("node affinity/selector", correct_spec),
    ("ImagePullBackOff", correct_spec),
    ("etcd.quota", raise_quota),
    ("resources.limits.memory", raise_memory),
    ("storage.size", raise_size),
    ("remove that toleration", remove_toleration),
];

/// With these, the message or the runbook says to bring back a node that it names.
const NODE_MUST_RETURN: [&str; 9] = [
    "bring ",
    "must first run",
    "restore connectivity",
    "ImagePullBackOff",
    "untolerated taint",
    "which is cordoned",
    "connection refused",
    "kubectl describe pod",
    "RecoveryBlocked",
];

/// Applies the remedies that the status names and that lose nothing. If they change nothing, takes the first
/// option that remains. Fails if there is none.
pub fn follow_status(sim: &mut Sim) -> Result<(), String> {
    let stalled = sim.find_condition("Stalled").clone();
    let mut advice = format!("{}: {}", stalled.reason, stalled.message);
    let options = sim.status().options.clone();
    for option in options
        .iter()
        .filter(|option| !option.cost.contains("LOSE"))
    {
        advice = format!("{advice}; {}", option.cost);
    }
    if stalled.status != "True" {
        return Err(format!("the cluster is not stalled ({advice})"));
    }
    sim.note(&format!("the administrator follows {advice}"));
    let before = surroundings(sim);
    apply(sim, OBSTACLES, &advice);
    apply(sim, EDITS, &advice);
    if NODE_MUST_RETURN
        .iter()
        .any(|phrase| advice.contains(phrase))
    {
        let named = sim.pvcs.keys().filter(|name| advice.contains(*name));
        for name in named.cloned().collect::<Vec<_>>() {
            recover_node(sim, &name);
        }
    }
    if let Some((_, rest)) = advice.split_once("kubectl delete pvc ") {
        sim.delete_pvc(rest.split(' ').next().unwrap_or(rest));
    }
    if surroundings(sim) != before {
        return Ok(());
    }
    if options.iter().any(|option| take_option(sim, option)) {
        return Ok(());
    }
    if advice.contains("restore its replica group") && advice.contains("db-near-1 can be") {
        sim.patch(&Change::ReplicaGroups.patch(1).expect("a patch"));
        return Ok(());
    }
    if advice.contains("add a node") || advice.contains("raise spec.instances") {
        sim.patch(&json!({"instances": sim.resource.spec.instances + 1}));
        return Ok(());
    }
    if retry_spec(sim) {
        return Ok(());
    }
    Err(format!("the status names nothing to do ({advice})"))
}

/// Removes the obstacles that `Stalled` names while a remedy is under way.
pub fn remove_obstacles(sim: &mut Sim) {
    let message = sim.find_condition("Stalled").message.clone();
    apply(sim, OBSTACLES, &message);
}

fn apply(sim: &mut Sim, remedies: &[(&str, Remedy)], advice: &str) {
    for (phrase, remedy) in remedies {
        if advice.contains(phrase) {
            remedy(sim);
        }
    }
}

/// All that a remedy can change.
fn surroundings(sim: &Sim) -> String {
    let cluster = (&sim.resource.spec, &sim.pvcs, &sim.broken, &sim.partitioned);
    let hosts = (&sim.hosts, sim.hosts_lack_cpu, &sim.host_memory);
    let namespace = (&sim.quotas, &sim.missing_secrets, sim.refuses_policies);
    format!("{cluster:?} {hosts:?} {namespace:?}")
}

/// Runs the option's command if that is a request, and returns whether it is.
fn take_option(sim: &mut Sim, option: &OptionStatus) -> bool {
    let request = option.command.as_ref().and_then(|command| {
        let (name, value) = command.split_once("standby.dev/")?.1.split_once('=')?;
        Some((name, value.trim_matches('\'')))
    });
    if let Some((name, value)) = request {
        sim.note(&format!("the administrator requests {name}={value}"));
        sim.request(name, value);
    }
    request.is_some()
}

/// Restarts the pod that `RolledBack` names, and returns whether there is one.
pub fn retry_spec(sim: &mut Sim) -> bool {
    let message = &sim.find_condition("Stalled").message;
    let Some((_, rest)) = message.split_once("kubectl standby restart ") else {
        return false;
    };
    let cluster = &sim.round().observation.cluster;
    let is_meant = |name: &&String| {
        let pod = sim.pods.get(*name);
        let desired = cluster.desired_for(name);
        let is_outdated = pod.is_some_and(|pod| pod.built_from != desired.built_from);
        rest.starts_with(*name)
            || (rest.starts_with("POD") && desired.trial.is_rolled_back() && is_outdated)
    };
    let name = cluster.wanted.iter().rfind(is_meant).cloned();
    let Some(name) = name.filter(|name| sim.pods.contains_key(name)) else {
        return false;
    };
    sim.note(&format!("the administrator restarts {name}"));
    sim.request_restart(&[&name]);
    true
}

/// Takes back every setting with which no pod can work.
pub fn correct_spec(sim: &mut Sim) {
    let patch = correction(sim);
    if patch != json!({}) {
        sim.patch(&patch);
    }
}

pub fn has_unusable_setting(sim: &Sim) -> bool {
    correction(sim) != json!({})
}

fn correction(sim: &Sim) -> Value {
    let spec = json!(sim.resource.spec);
    let mut patch = json!({});
    if spec["image"] == BROKEN || spec["image"] == REFUSED {
        patch["image"] = "node:3".into();
    }
    if spec["placement"]["nodeSelector"]["pool"] == BROKEN {
        patch["placement"] = json!({"nodeSelector": null});
    }
    let class = &spec["storage"]["storageClassName"];
    if class == BROKEN || class == MISTYPED {
        patch["storage"] = json!({"storageClassName": "fast"});
    }
    if spec["maintenance"]["windows"][0]["timeZone"] == MISTYPED {
        patch["maintenance"] = json!({"windows": []});
    }
    if !spec["podTemplate"].is_null() {
        patch["podTemplate"] = Value::Null;
    }
    if spec["resources"]["limits"]["memory"] == "128Mi" {
        patch["resources"] = json!({"limits": {"memory": format!("{MEMORY_LIMIT_MIB}Mi")}});
    }
    if spec["etcd"]["quota"] == "64Mi" {
        patch["etcd"] = json!({"quota": "256Mi"});
    }
    patch
}

pub fn remove_toleration(sim: &mut Sim) {
    sim.patch(&json!({"placement": {"tolerations": null}}));
}

fn mebibytes(bytes: u64) -> String {
    format!("{}Mi", bytes / MIB)
}

/// The quota must stay below the size of the volumes.
fn raise_quota(sim: &mut Sim) {
    let old = sim.desired_pod("db-1").etcd_quota.unwrap_or(0);
    let own = sim.volumes.values().map(|volume| volume.used_bytes);
    let quota = old.max(sim.store.data + own.max().unwrap_or(0)) + 100 * MIB;
    if quota >= sim.spec().storage.size_bytes {
        raise_size(sim);
    }
    sim.patch(&json!({"etcd": {"quota": mebibytes(quota)}}));
}

fn raise_memory(sim: &mut Sim) {
    let old = sim.desired_pod("db-1").memory_limit.unwrap_or(0);
    let limit = mebibytes(old.max(sim.store.memory) + 100 * MIB);
    sim.patch(&json!({"resources": {"limits": {"memory": limit}}}));
}

fn raise_size(sim: &mut Sim) {
    let storage = &sim.spec().storage;
    let sizes = sim.pvcs.values().map(|pvc| pvc.bytes);
    let size = 2 * sizes.fold(storage.size_bytes.max(sim.store.disk), u64::max);
    let max = storage.max_bytes.map(|max| mebibytes(max.max(size)));
    sim.patch(&json!({"storage": {"size": mebibytes(size), "maxSize": max}}));
}

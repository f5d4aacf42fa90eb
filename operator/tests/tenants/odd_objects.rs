//! Objects that the API server accepts, and that no reasonable user writes.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use crate::api_server::ApiServer;
use crate::cluster;

const TIMES: [&str; 5] = [
    "9999-12-31T23:59:59Z",
    "9999-12-30T21:59:59Z",
    "10000-01-01T09:59:59Z",
    "0000-01-01T00:00:00Z",
    "-0001-12-31T14:00:00Z",
];

/// Stores odd objects in `namespace`, and returns the clusters among them that must become `Invalid`.
pub fn store(api: &ApiServer, namespace: &str, random: &mut StdRng) -> Vec<(String, String)> {
    let depth = random.random_range(129..200);
    let nested = (0..depth).fold(json!({}), |inner, _| json!({"spec": inner}));
    // The first list is past the limit on objects, and the others only past those on embedded ones.
    let lengths = [
        200_000,
        random.random_range(257..15_000),
        random.random_range(257..2_000),
    ];
    let lists = lengths.map(|length| {
        let field = ["volumes", "containers", "initContainers"]
            .choose(random)
            .unwrap();
        json!({"spec": {*field: vec![json!({}); length]}})
    });
    let text = json!({"spec": {"hostname": "a".repeat(random.random_range(70_000..1_000_000))}});
    let mut invalid = Vec::new();
    for (number, embedded) in [nested, text].into_iter().chain(lists).enumerate() {
        let name = format!("invalid{number}");
        let mut odd = cluster(namespace, &name);
        let (field, value) = match random.random_range(0..4) {
            0 => ("podTemplate", embedded),
            1 => ("relay", json!({"podTemplate": embedded})),
            2 => ("placement", json!({"affinity": embedded})),
            _ => (
                "replicaGroups",
                json!([{"name": "far", "podTemplate": embedded}]),
            ),
        };
        odd["spec"][field] = value;
        api.store("standbyclusters", odd);
        invalid.push((namespace.to_owned(), name));
    }

    let mut valid = cluster(namespace, "db");
    add_odd_metadata(&mut valid, random);
    let requests = (0..random.random_range(0..8_000))
        .map(|number| (format!("standby.dev/{number}"), json!("a")));
    valid["metadata"]["annotations"] = requests.collect();
    api.store("standbyclusters", valid);
    for serial in 1..=3 {
        for (plural, mut object) in labeled_objects(random) {
            object["metadata"] = json!({
                "namespace": namespace,
                "name": format!("db-{serial}"),
                "labels": {
                    "standby.dev/cluster": "db",
                    "standby.dev/relay": "db",
                    "app.kubernetes.io/managed-by": "standby-operator",
                },
            });
            add_odd_metadata(&mut object, random);
            api.store(plural, object);
        }
    }
    invalid
}

fn add_odd_metadata(object: &mut Value, random: &mut StdRng) {
    let metadata = &mut object["metadata"];
    metadata["managedFields"] = json!([{"manager": "other", "time": TIMES.choose(random)}]);
    metadata["creationTimestamp"] = json!(TIMES.choose(random));
    let finalizers =
        (0..[0, 1, 5_000].choose(random).copied().unwrap()).map(|number| format!("a/{number}"));
    metadata["finalizers"] = finalizers.collect();
}

fn labeled_objects(random: &mut StdRng) -> [(&'static str, Value); 5] {
    let containers = [1, 3_000, 12_000].choose(random).copied().unwrap();
    let containers: Value = (0..containers)
        .map(|number| json!({"name": format!("c{number}")}))
        .collect();
    let mut condition = |kind: &str| json!([{"type": kind, "status": "True", "lastTransitionTime": TIMES.choose(random)}]);
    let pod = json!({
        "spec": {"containers": containers},
        "status": {"conditions": condition("Ready"), "containerStatuses": containers},
    });
    let pvc = json!({
        "spec": {"resources": {"requests": {"storage": "9223372036854775807"}}},
        "status": {"conditions": condition("FileSystemResizePending"), "capacity": {"storage": "1e30"}},
    });
    [
        ("pods", pod),
        ("persistentvolumeclaims", pvc),
        (
            "services",
            json!({"status": {"conditions": condition("Other")}}),
        ),
        (
            "daemonsets",
            json!({"status": {"conditions": condition("Other")}}),
        ),
        // This stands for a type that a later Kubernetes has changed.
        ("endpointslices", json!({"addressType": {"family": 4}})),
    ]
}

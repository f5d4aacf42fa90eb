//! The CEL validation rules of `StandbyCluster` and their messages.

use kube_cel::{Validator, apply_defaults, compile_schema, estimate_rule_cost};
use serde_json::{Value, json};

fn schema_of(kind: &str) -> Value {
    let definition = standby_api::crds::definitions()
        .into_iter()
        .find(|definition| definition["spec"]["names"]["kind"] == kind)
        .expect("the kind has a CRD");
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone()
}

fn cluster(spec: &Value) -> Value {
    named("db", spec)
}

fn named(name: &str, spec: &Value) -> Value {
    json!({ "metadata": { "name": name }, "spec": spec })
}

/// The validation errors for updating `old` to `new`; empty if the update is accepted.
fn validate(old: Option<&Value>, new: &Value) -> String {
    // The CEL evaluator passes an optional `oldSelf` as a plain value.
    let schema = schema_of("StandbyCluster")
        .to_string()
        .replace("oldSelf.hasValue()", &old.is_some().to_string())
        .replace("oldSelf.value()", "oldSelf");
    let schema = serde_json::from_str(&schema).expect("the schema is still JSON");
    match Validator::new().validate_with_defaults(&schema, new, old) {
        Ok(()) => String::new(),
        Err(errors) => errors.to_string(),
    }
}

fn assert_rejected(old: Option<&Value>, new: &Value, expected: &str) {
    let text = validate(old, new);
    assert!(
        text.contains(expected),
        "{text:?} does not contain {expected:?}"
    );
}

#[test]
fn only_storage_size_is_required() {
    assert_eq!(
        validate(None, &cluster(&json!({ "storage": { "size": "1Gi" } }))),
        ""
    );
    let schema = schema_of("StandbyCluster");
    let defaulted = apply_defaults(&schema, &cluster(&json!({ "storage": { "size": "1Gi" } })));
    let parsed: standby_api::StandbyClusterSpec =
        serde_json::from_value(defaulted["spec"].clone()).expect("the defaulted spec parses");
    let ours: standby_api::StandbyClusterSpec =
        serde_json::from_value(json!({ "storage": { "size": "1Gi" } }))
            .expect("the minimal spec parses");
    assert_eq!(
        parsed, ours,
        "the API server and the operator must apply the same defaults"
    );
}

#[test]
fn a_single_instance_cannot_be_strict() {
    let spec = json!({ "instances": 1, "storage": { "size": "1Gi" } });
    assert_rejected(
        None,
        &cluster(&spec),
        "instances: 1 needs durability: Available, was Strict",
    );
    let spec = json!({ "instances": 1, "durability": "Available", "storage": { "size": "1Gi" } });
    assert_eq!(validate(None, &cluster(&spec)), "");
}

#[test]
fn scaling_to_zero_points_to_hibernation() {
    let with =
        |instances| cluster(&json!({ "instances": instances, "storage": { "size": "1Gi" } }));
    assert_rejected(Some(&with(3)), &with(0), "set spec.hibernated");
}

#[test]
fn the_schedules_of_backups_have_five_fields() {
    for field in ["base", "verify"] {
        let with = |schedule: &str| {
            let store = json!({ "url": "s3://backups", "credentialsSecret": { "name": "s3" } });
            let backup = json!({ "store": store, field: { "schedule": schedule } });
            cluster(&json!({ "storage": { "size": "1Gi" }, "backup": backup }))
        };
        assert_rejected(None, &with("0 0 2 * * *"), "schedule must have five fields");
        let stored = with("0 0 2 * * *");
        assert_eq!(validate(Some(&stored), &stored), "");
        for valid in ["0 2 * * *", "0\t2 * * *", "@daily", "@DAILY", "@daily\n"] {
            assert_eq!(validate(None, &with(valid)), "");
        }
    }
}

#[test]
fn size_must_be_a_quantity_of_at_least_1gi() {
    for size in ["ten", "1Mi", "1023Mi", "10GB"] {
        assert_rejected(
            None,
            &cluster(&json!({ "storage": { "size": size } })),
            &format!("size must be a quantity of at least 1Gi, such as 10Gi, was \"{size}\""),
        );
    }
}

#[test]
fn a_size_increase_can_be_reverted() {
    let hundred = cluster(&json!({ "storage": { "size": "100Gi" } }));
    let thousand = cluster(&json!({ "storage": { "size": "1000Gi" } }));
    assert_eq!(validate(Some(&hundred), &thousand), "");
    assert_eq!(validate(Some(&thousand), &hundred), "");
}

#[test]
fn the_storage_class_can_change() {
    let fast = cluster(&json!({ "storage": { "size": "1Gi", "storageClassName": "fast" } }));
    let slow = cluster(&json!({ "storage": { "size": "1Gi", "storageClassName": "slow" } }));
    let none = cluster(&json!({ "storage": { "size": "1Gi" } }));
    for (old, new) in [(&fast, &slow), (&fast, &none), (&none, &fast)] {
        assert_eq!(validate(Some(old), new), "");
    }
    assert_eq!(validate(Some(&fast), &fast), "");
}

#[test]
fn quota_must_be_less_than_the_volume_size() {
    let spec = |bytes: i64| {
        cluster(&json!({
            "storage": { "size": "1Gi" },
            "etcd": { "quotaBackendBytes": bytes },
        }))
    };
    assert_rejected(
        None,
        &spec(2_147_483_648),
        "etcd.quotaBackendBytes must be less than storage.size (1Gi)",
    );
    assert_eq!(validate(None, &spec(536_870_912)), "");
}

#[test]
fn detection_thresholds_must_be_consistent() {
    let spec = |detection: Value| {
        cluster(&json!({
            "storage": { "size": "1Gi" },
            "failover": { "detection": detection },
        }))
    };
    assert_rejected(
        None,
        &spec(json!({ "silenceMinMs": 6000 })),
        "silenceMinMs must be at most silenceMaxMs",
    );
    assert_rejected(
        None,
        &spec(json!({ "heartbeatIntervalMs": 600 })),
        "silenceMinMs must be at least twice heartbeatIntervalMs",
    );
}

#[test]
fn maintenance_window_needs_a_valid_schedule_and_time_zone() {
    let spec = |window: Value| {
        cluster(&json!({
            "storage": { "size": "1Gi" },
            "maintenance": { "windows": [window] },
        }))
    };
    let night = json!({ "schedule": "0 3 * * 6", "durationMinutes": 120 });
    assert_eq!(validate(None, &spec(night)), "");
    let berlin = json!({
        "schedule": "30 2 1-7 */2 MON-FRI", "timeZone": "Europe/Berlin", "durationMinutes": 60,
    });
    assert_eq!(validate(None, &spec(berlin)), "");
    assert_rejected(
        None,
        &spec(json!({ "schedule": "every saturday", "durationMinutes": 120 })),
        "schedule must have five fields separated by single spaces",
    );
    assert_rejected(
        None,
        &spec(json!({ "schedule": "0 3 * * 6", "timeZone": "CET!", "durationMinutes": 120 })),
        "timeZone must be an IANA time zone name, such as Europe/Berlin, was \"CET!\"",
    );
}

#[test]
fn preferences_reject_duplicates() {
    let spec = |preference: Value| {
        cluster(&json!({
            "storage": { "size": "1Gi" },
            "failover": { "preference": preference },
        }))
    };
    let valid = json!({ "zones": ["a", "b"], "nodes": ["db-1"] });
    assert_eq!(validate(None, &spec(valid)), "");
    assert_rejected(
        None,
        &spec(json!({ "zones": ["a", "a"] })),
        "zones must not contain duplicates",
    );
    assert_rejected(
        None,
        &spec(json!({ "nodes": ["h", "g", "h"] })),
        "nodes must not contain duplicates",
    );
}

#[test]
fn name_must_be_valid_for_pods_and_services() {
    let spec = json!({ "storage": { "size": "1Gi" } });
    assert_rejected(
        None,
        &named(&"a".repeat(41), &spec),
        "must have at most 40 characters, was \"aaaa",
    );
    assert_rejected(None, &named("1db", &spec), "must start with a letter");
    assert_rejected(None, &named("my.db", &spec), "contain only a-z, 0-9 and -");
}

#[test]
fn estimated_rule_costs_are_within_limits() {
    fn visit(schema: &Value, at: &str) {
        let compiled = compile_schema(schema);
        assert!(
            !compiled.has_errors(),
            "{at}: {:?}",
            compiled.compilation_errors()
        );
        for rule in schema["x-kubernetes-validations"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let text = rule["rule"].as_str().expect("a rule is a string");
            let warnings = estimate_rule_cost(text, &compiled);
            assert!(warnings.is_empty(), "{at}: {warnings:?}");
        }
        for (name, child) in schema["properties"].as_object().into_iter().flatten() {
            visit(child, &format!("{at}.{name}"));
        }
        for child in [&schema["items"], &schema["additionalProperties"]] {
            if child.is_object() {
                visit(child, &format!("{at}[]"));
            }
        }
    }
    for kind in ["StandbyCluster", "StandbyView"] {
        visit(&schema_of(kind), kind);
    }
}

fn zeo(options: &Value) -> Value {
    cluster(&json!({ "interface": "Zeo", "storage": { "size": "1Gi" }, "zeo": options }))
}

#[test]
fn interface_is_immutable() {
    let etcd = cluster(&json!({ "interface": "Etcd", "storage": { "size": "1Gi" } }));
    let zeo = cluster(&json!({ "interface": "Zeo", "storage": { "size": "1Gi" } }));
    assert_eq!(validate(Some(&zeo), &zeo), "");
    assert_rejected(Some(&etcd), &zeo, "interface is immutable");
    assert_rejected(Some(&zeo), &etcd, "interface is immutable");
}

#[test]
fn every_etcd_field_is_refused_on_a_zeo_cluster() {
    let with_etcd = |etcd: Value| {
        cluster(&json!({ "interface": "Zeo", "storage": { "size": "1Gi" }, "etcd": etcd }))
    };
    assert_eq!(validate(None, &with_etcd(json!({}))), "");
    let schema = schema_of("StandbyCluster");
    let fields = &schema["properties"]["spec"]["properties"]["etcd"]["properties"];
    for field in fields.as_object().expect("etcd has fields").keys() {
        let (value, expected) = match field.as_str() {
            // It needs `auth`, which is refused in turn.
            "tenantQuota" => (json!("20Mi"), "tenantQuota needs auth"),
            "users" => (json!([]), "the fields of etcd need interface: Etcd"),
            _ => (json!(20_000_000), "the fields of etcd need interface: Etcd"),
        };
        assert_rejected(None, &with_etcd(json!({ field: value })), expected);
    }
}

#[test]
fn users_need_their_own_names_and_certificates() {
    let with_etcd = |etcd: Value| cluster(&json!({ "storage": { "size": "1Gi" }, "etcd": etcd }));
    let named = |names: &[&str]| {
        let users = Vec::from_iter(names.iter().map(|name| json!({ "name": name })));
        with_etcd(json!({ "users": users }))
    };
    let (two, none, unset) = (named(&["a", "b"]), named(&[]), with_etcd(json!({})));
    for (old, new) in [(&unset, &two), (&two, &none), (&two, &unset)] {
        assert_eq!(validate(Some(old), new), "");
    }
    assert_rejected(None, &named(&["a", "b", "a"]), "a name of its own");
    for name in ["root", "eu-1-tls"] {
        assert_rejected(None, &named(&[name]), "must not be root");
    }
    let mut changed = two.clone();
    changed["spec"]["etcd"]["tenantQuota"] = json!("20Mi");
    changed["spec"]["etcd"]["autoCompactionRetention"] = json!("5m");
    assert_eq!(validate(None, &changed), "");
    changed["spec"]["tls"] = json!({ "client": "ServerOnly" });
    assert_rejected(None, &changed, "needs tls.client: Mutual");
}

#[test]
fn zeo_settings_are_refused_on_an_etcd_cluster() {
    let spec = json!({ "storage": { "size": "1Gi" }, "zeo": { "encoding": "Msgpack" } });
    assert_rejected(None, &cluster(&spec), "zeo needs interface: Zeo");
}

#[test]
fn zeo_defaults_match_the_operator_and_leave_etcd_clusters_unchanged() {
    let schema = schema_of("StandbyCluster");
    let defaulted = apply_defaults(&schema, &zeo(&json!({})));
    let ours = json!(standby_api::ZeoOptions::default());
    assert_eq!(defaulted["spec"]["zeo"], ours);
    let etcd = apply_defaults(&schema, &cluster(&json!({ "storage": { "size": "1Gi" } })));
    assert_eq!(etcd["spec"].get("zeo"), None);
}

#[test]
fn zeo_text_fields_are_checked() {
    for valid in [
        json!({ "storageName": "main_2.fs" }),
        json!({ "transactionTimeout": "1h30m" }),
        json!({ "transactionTimeout": "1.5s" }),
        json!({ "pack": { "schedule": "0  3 * * SAT", "keepDays": 0 } }),
        json!({ "pack": { "schedule": "@weekly" } }),
    ] {
        assert_eq!(validate(None, &zeo(&valid)), "", "{valid}");
    }
    for (invalid, message) in [
        (
            json!({ "storageName": "$(HOME)" }),
            "storageName may contain only",
        ),
        (
            json!({ "storageName": "a\nb" }),
            "storageName may contain only",
        ),
        (
            json!({ "transactionTimeout": "30" }),
            "such as 30s or 5m, was \"30\"",
        ),
        (
            json!({ "pack": { "schedule": "0 0 3 * * 6" } }),
            "schedule must have five fields",
        ),
    ] {
        assert_rejected(None, &zeo(&invalid), message);
    }
}

#[test]
fn every_sample_manifest_is_accepted_and_has_no_unknown_field() {
    fn assert_known(given: &Value, parsed: &Value) {
        for (name, value) in given.as_object().into_iter().flatten() {
            assert_known(
                value,
                parsed
                    .get(name)
                    .unwrap_or_else(|| panic!("unknown field {name}")),
            );
        }
    }
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/samples");
    for entry in std::fs::read_dir(directory).expect("list the samples") {
        let mut path = entry.expect("read the entry").path();
        if path.is_dir() {
            path.push("clusters.yaml");
        } else if path.ends_with("etcdctl.yaml") {
            // This pod is no cluster. The quickstart's e2e test runs it.
            continue;
        }
        let text = std::fs::read_to_string(&path).expect("read the sample");
        for document in text.split("\n---\n") {
            let sample: Value = serde_yaml::from_str(document).expect("the sample is YAML");
            assert_eq!(validate(None, &sample), "", "{}", path.display());
            let spec: standby_api::StandbyClusterSpec =
                serde_json::from_value(sample["spec"].clone()).expect("the spec parses");
            assert_known(&sample["spec"], &json!(spec));
        }
    }
}

fn with_groups(groups: &Value) -> Value {
    cluster(&json!({ "storage": { "size": "1Gi" }, "replicaGroups": groups }))
}

#[test]
fn groups_up_to_the_node_totals_are_accepted() {
    let groups = json!([
        { "name": "near", "instances": 6, "promotion": "Candidate" },
        { "name": "eu", "instances": 9, "storage": { "size": "2Gi" } },
        { "name": "us", "instances": 9 },
        { "name": "asia", "instances": 3 },
    ]);
    assert_eq!(validate(None, &with_groups(&groups)), "");
    assert_eq!(validate(None, &with_groups(&json!([]))), "");
}

#[test]
fn bad_groups_are_rejected() {
    let nine = |name| json!({ "name": name, "instances": 9 });
    for (groups, expected) in [
        (json!([{ "name": "EU" }]), "was \"EU\""),
        (
            json!([{ "name": "eu", "recovery": "Fast" }]),
            "needs interface: Zeo",
        ),
        (
            json!([{ "name": "eu", "storage": { "size": "1Mi" } }]),
            "at least 1Gi",
        ),
        (
            json!([{ "name": "eu", "instances": 7, "promotion": "Candidate" }]),
            "at most 9 nodes may take over",
        ),
        (
            json!([nine("a"), nine("b"), nine("c"), { "name": "d" }]),
            "at most 30 nodes",
        ),
    ] {
        assert_rejected(None, &with_groups(&groups), expected);
    }
}

/// The API server enforces these without CEL.
#[test]
fn group_names_are_unique_and_bounded() {
    let schema = schema_of("StandbyCluster");
    let groups = &schema["properties"]["spec"]["properties"]["replicaGroups"];
    assert_eq!(groups["x-kubernetes-list-type"], "map");
    assert_eq!(groups["x-kubernetes-list-map-keys"], json!(["name"]));
    assert_eq!(groups["maxItems"], standby_api::names::GROUPS_MAX);
    let name = &groups["items"]["properties"]["name"];
    assert_eq!(name["maxLength"], standby_api::names::GROUP_NAME_LENGTH_MAX);
}

#[test]
fn a_group_can_change_its_storage_class_but_not_its_promotion() {
    let old = with_groups(&json!([{ "name": "eu" }]));
    let new = with_groups(&json!([{ "name": "eu", "promotion": "Candidate" }]));
    assert_rejected(Some(&old), &new, "promotion is immutable");
    let new = with_groups(&json!([{ "name": "eu", "storage": { "storageClassName": "fast" } }]));
    assert_eq!(validate(Some(&old), &new), "");
}

#[test]
fn a_node_port_needs_a_service_type_that_has_one() {
    let with_feed = |feed| cluster(&json!({ "storage": { "size": "1Gi" }, "feed": feed }));
    let expected = "nodePort needs serviceType";
    assert_rejected(None, &with_feed(json!({ "nodePort": 30_383 })), expected);
    let valid = with_feed(json!({ "nodePort": 30_383, "serviceType": "NodePort" }));
    assert_eq!(validate(None, &valid), "");
}

#[test]
fn conflicting_or_malformed_options_are_rejected() {
    let secret = json!({ "name": "ours" });
    for (mut spec, expected) in [
        (
            json!({ "etcd": { "quota": "512Mi", "quotaBackendBytes": 67_108_864 } }),
            "set only one of quota and",
        ),
        (
            json!({ "etcd": { "autoCompactionRetention": "1h", "autoCompactionRevisions": 9 } }),
            "set only one of autoCompactionRetention",
        ),
        (
            json!({ "etcd": { "quota": "1Gi" } }),
            "etcd.quota must be less than storage.size (1Gi)",
        ),
        (
            json!({ "etcd": { "quota": "2GB" } }),
            "such as 2Gi, was \"2GB\"",
        ),
        (
            json!({ "etcd": { "autoCompactionRetention": "1" } }),
            "a duration with a unit",
        ),
        (
            json!({ "etcd": { "tenantQuota": "400Mi" } }),
            "tenantQuota needs auth",
        ),
        (
            json!({ "etcd": { "maxRequestSize": "32Mi" } }),
            "from 1Ki to 16Mi",
        ),
        (
            json!({ "tls": { "client": "Disabled", "serverSecret": secret } }),
            "serverSecret needs",
        ),
        (
            json!({ "tls": { "client": "ServerOnly", "clientCASecret": secret } }),
            "clientCASecret needs",
        ),
        (
            json!({ "services": { "read": { "nodePort": 32_379 } } }),
            "nodePort needs type",
        ),
        (
            json!({ "services": { "read": { "loadBalancerClass": "lb" } } }),
            "need type LoadBalancer",
        ),
    ] {
        spec["storage"] = json!({ "size": "1Gi" });
        assert_rejected(None, &cluster(&spec), expected);
    }
}

#[test]
fn a_new_cluster_has_an_outdated_observed_generation() {
    let new = cluster(&json!({ "storage": { "size": "1Gi" } }));
    let defaulted = apply_defaults(&schema_of("StandbyCluster"), &new);
    assert_eq!(defaulted["status"], json!({ "observedGeneration": -1 }));
}

fn with_restore(target: &Value) -> Value {
    let store = json!({ "url": "s3://bucket", "credentialsSecret": { "name": "s3" } });
    let bootstrap = json!({ "restore": { "store": store, "target": target } });
    cluster(&json!({ "storage": { "size": "1Gi" }, "bootstrap": bootstrap }))
}

#[test]
fn bootstrap_cannot_be_added_or_changed() {
    let without = cluster(&json!({ "storage": { "size": "1Gi" } }));
    let one = with_restore(&json!({ "revision": 1 }));
    let other = with_restore(&json!({ "time": "2026-12-01T09:30:00.5+01:00" }));
    assert_eq!(validate(None, &other), "");
    assert_eq!(validate(Some(&one), &one), "");
    for (old, new) in [(&without, &one), (&one, &other)] {
        assert_rejected(Some(old), new, "bootstrap is immutable");
    }
}

#[test]
fn bootstrap_can_be_removed_once_it_has_been_carried_out() {
    let without = cluster(&json!({ "storage": { "size": "1Gi" } }));
    let restore = with_restore(&json!({ "revision": 1 }));
    let etcd = json!({"endpoints": ["https://etcd:2379"], "follow": true});
    let follow = cluster(&json!({"storage": {"size": "1Gi"}, "bootstrap": {"etcd": etcd}}));
    let mirror = |phase: &str| json!({"epoch": 2, "mirror": {"phase": phase}});
    for (mut old, status, is_accepted) in [
        (restore.clone(), json!({}), false),
        (restore, json!({"epoch": 1}), true),
        (follow.clone(), json!({"epoch": 1}), false),
        (follow.clone(), mirror("Following"), false),
        (follow, mirror("Finished"), true),
    ] {
        old["status"] = status;
        let errors = validate(Some(&old), &without);
        assert_eq!(errors.is_empty(), is_accepted, "{old}: {errors}");
        assert!(is_accepted || errors.contains("bootstrap can be removed only"));
    }
}

#[test]
fn etcd_source_needs_urls_and_is_followed_only_with_its_revisions() {
    let with = |etcd| cluster(&json!({"storage": {"size": "1Gi"}, "bootstrap": {"etcd": etcd}}));
    let endpoints = ["https://etcd-0.etcd:2379", "https://[fd00::1]:2379/"];
    let following = json!({"endpoints": endpoints, "follow": true});
    assert_eq!(validate(None, &with(following)), "");
    let jumping = json!({"endpoints": endpoints, "follow": true, "revisions": "Jump"});
    assert_rejected(None, &with(jumping), "follow needs revisions: Keep");
    for url in ["etcd:2379", "http://etcd", "http://root:secret@etcd:2379"] {
        assert_rejected(None, &with(json!({"endpoints": [url]})), "each endpoint");
    }
}

#[test]
fn bad_stores_and_targets_are_rejected() {
    let with_store =
        |store| cluster(&json!({ "storage": { "size": "1Gi" }, "backup": { "store": store } }));
    for (object, expected) in [
        (
            with_store(json!({ "url": "s3://b" })),
            "exactly one of credentialsSecret",
        ),
        (
            with_store(json!({ "url": "b", "workloadIdentity": {} })),
            "must start with s3://",
        ),
        (with_restore(&json!({})), "exactly one of time"),
        (
            with_restore(&json!({ "revision": 1, "tid": "0x1" })),
            "exactly one of time",
        ),
        (
            with_restore(&json!({ "time": "2026-12-01 09:30" })),
            "RFC 3339",
        ),
    ] {
        assert_rejected(None, &object, expected);
    }
}

#[test]
fn a_store_on_a_volume_has_a_file_url_and_no_settings_of_a_cloud() {
    let with = |url: &str, field: &str, value: Value| {
        let store = json!({ "url": url, "volume": { "claimName": "backups" }, field: value });
        cluster(&json!({ "storage": { "size": "1Gi" }, "backup": { "store": store } }))
    };
    let at = |url: &str| with(url, "encryptionSecret", json!({ "name": "keys" }));
    for url in ["file:///", "file:///a/b..c/"] {
        assert_eq!(validate(None, &at(url)), "");
    }
    for (url, expected) in [
        ("file:///..", "must not have . or .."),
        ("file:///a/../b", "must not have . or .."),
        ("file://host/a", "or with file:///"),
        ("s3://bucket", "need each other"),
    ] {
        assert_rejected(None, &at(url), expected);
    }
    for (field, value) in [
        ("credentialsSecret", json!({ "name": "s3" })),
        ("workloadIdentity", json!({})),
        ("endpoint", json!("https://s3.example.org")),
    ] {
        assert_rejected(None, &with("file:///a", field, value), "volume excludes");
    }
    let backup = json!({ "store": { "url": "file:///a" } });
    let bare = cluster(&json!({ "storage": { "size": "1Gi" }, "backup": backup }));
    assert_rejected(None, &bare, "need each other");
}

#[test]
fn two_standbys_need_three_nodes_that_may_take_over() {
    let spec = |instances: i32, promotion: Option<&str>| {
        let mut spec = json!({ "storage": { "size": "1Gi" }, "synchronousStandbys": 2 });
        (spec["instances"], spec["durability"]) = (json!(instances), json!("Available"));
        if let Some(promotion) = promotion {
            spec["replicaGroups"] = json!([{ "name": "eu", "promotion": promotion }]);
        }
        cluster(&spec)
    };
    let candidate = Some("Candidate");
    let never = Some("Never");
    for refused in [
        spec(1, None),
        spec(2, None),
        spec(2, never),
        spec(1, candidate),
    ] {
        assert_rejected(None, &refused, "synchronousStandbys: 2 needs at least 3");
    }
    assert_eq!(validate(None, &spec(3, None)), "");
    assert_eq!(validate(None, &spec(2, candidate)), "");
}

#[test]
fn max_size_must_be_a_quantity_of_at_least_the_size() {
    let spec = |max: &str| cluster(&json!({ "storage": { "size": "2Gi", "maxSize": max } }));
    assert_rejected(None, &spec("2G"), "maxSize must be at least size (2Gi)");
    assert_rejected(None, &spec("9GB"), "maxSize must be a quantity");
    assert_eq!(validate(None, &spec("2048Mi")), "");
}

#[test]
fn a_retention_may_be_days() {
    let store = json!({ "url": "s3://bucket", "credentialsSecret": { "name": "s3" } });
    let spec = json!({
        "storage": { "size": "1Gi" },
        "etcd": { "autoCompactionRetention": "1d12h" },
        "backup": { "store": store, "retention": "30d" },
    });
    assert_eq!(validate(None, &cluster(&spec)), "");
}

#[test]
fn malformed_scrub_settings_are_refused() {
    for (field, bad, good) in [("interval", "7", "7d"), ("bytesPerSecond", "8m", "64Ki")] {
        let spec =
            |value| cluster(&json!({ "storage": { "size": "1Gi" }, "scrub": { field: value } }));
        assert_rejected(None, &spec(bad), &format!("{field} must be a"));
        assert_eq!(validate(None, &spec(good)), "");
    }
}

#[test]
fn a_new_cluster_has_a_memory_limit_and_a_stored_one_keeps_its_resources() {
    let schema = schema_of("StandbyCluster");
    let resources = |spec| apply_defaults(&schema, &cluster(&spec))["spec"]["resources"].clone();
    assert_eq!(
        resources(json!({ "storage": { "size": "1Gi" } })),
        json!({ "requests": { "cpu": "100m", "memory": "1Gi" }, "limits": { "memory": "1Gi" } })
    );
    assert_eq!(
        resources(json!({ "storage": { "size": "1Gi" }, "resources": {} })),
        json!({})
    );
}

#[test]
fn without_credentials_an_external_service_must_list_its_sources() {
    let balancer = json!({ "type": "LoadBalancer" });
    let with = |changes: Value| {
        let mut spec = json!({
            "storage": { "size": "1Gi" },
            "tls": { "client": "ServerOnly" },
            "services": { "readWrite": balancer },
        });
        let fields = changes.as_object().expect("an object").clone();
        spec.as_object_mut().expect("an object").extend(fields);
        apply_defaults(&schema_of("StandbyCluster"), &cluster(&spec))
    };
    let errors = |changes: Value| validate(None, &with(changes));
    let ranges = json!({ "type": "LoadBalancer", "loadBalancerSourceRanges": ["10.1.0.0/16"] });
    let sources = json!([{ "cidr": "10.1.0.0/16" }]);
    let group = json!({ "name": "eu", "instances": 1, "service": balancer });
    for refused in [
        json!({}),
        json!({ "tls": { "client": "Disabled" }, "services": { "read": { "type": "NodePort" } } }),
        json!({ "services": { "readWrite": ranges } }),
        json!({ "services": {}, "replicaGroups": [group] }),
        json!({ "networkPolicy": { "enabled": false, "clientsFrom": sources } }),
    ] {
        let text = errors(refused.clone());
        assert!(text.contains("must list its sources"), "{refused}: {text}");
    }
    for accepted in [
        json!({ "tls": { "client": "Mutual" } }),
        json!({ "etcd": { "auth": { "rootPasswordSecret": { "name": "root" } } } }),
        json!({ "services": { "readWrite": ranges }, "networkPolicy": { "enabled": false } }),
        json!({ "services": { "readWrite": { "type": "ClusterIP" } } }),
        json!({ "networkPolicy": { "clientsFrom": sources } }),
    ] {
        assert_eq!(errors(accepted.clone()), "", "{accepted}");
    }
    // A cluster from before the rule can still be changed, but no other can come to break it.
    let (exposed, internal) = (with(json!({})), with(json!({ "services": {} })));
    assert_eq!(
        validate(Some(&exposed), &with(json!({ "instances": 4 }))),
        ""
    );
    assert_rejected(Some(&internal), &exposed, "must list its sources");
}

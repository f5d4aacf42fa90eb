//! Checks the chart's alerts with `promtool`, and that its dashboard is well-formed.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

use super::{find_program, printed, render};

const CASES: &str = include_str!("../../../../charts/standby/tests/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../charts/standby/files/dashboard.json");
const RUNBOOK: &str = include_str!("../../../../docs/runbook.md");

fn object(template: &str, values: &str) -> Value {
    let template = format!("--show-only=templates/{template}.yaml");
    let yaml = render("default", &[&template, "--set", values]);
    serde_yaml::from_str(&yaml).expect("one YAML document")
}

fn rule_file(values: &str) -> Value {
    let values = format!("metrics.prometheusRule.enabled=true,{values}");
    object("prometheusrule", &values)["spec"].take()
}

fn alerts(file: &Value) -> Vec<&Value> {
    let groups = file["groups"].as_array().expect("groups").iter();
    groups
        .flat_map(|group| group["rules"].as_array().expect("rules"))
        .collect()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

#[test]
#[ignore = "needs Helm and promtool"]
fn alerts_fire_and_stay_silent_as_their_cases_expect() {
    let rules = rule_file("");
    for alert in alerts(&rules) {
        let name = text(&alert["alert"]);
        assert!(CASES.contains(name), "tests/alerts.yaml lacks {name}");
    }
    let unpacked = standby_venv::cache_directory().join("prometheus/usr/bin");
    let promtool = find_program("promtool", vec![unpacked]).expect(
        "promtool not found: run `cargo xtask test`, which unpacks it, or install it on PATH",
    );
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("rules.yaml"), rules.to_string()).unwrap();
    std::fs::write(directory.path().join("cases.yaml"), CASES).unwrap();
    for arguments in [
        ["check", "rules", "rules.yaml"],
        ["test", "rules", "cases.yaml"],
    ] {
        let mut command = Command::new(&promtool);
        let output = command.args(arguments).current_dir(&directory).output();
        let output = output.expect("run promtool");
        assert!(output.status.success(), "{}", printed(&output));
    }
}

#[test]
#[ignore = "needs Helm and promtool"]
fn alerts_name_their_cluster_and_link_to_the_runbook() {
    let url = "https://wiki.example.org/runbook";
    let rules = rule_file(&format!("metrics.prometheusRule.runbookUrl={url}"));
    let mut names = BTreeSet::new();
    for alert in alerts(&rules) {
        let name = text(&alert["alert"]);
        let annotations = &alert["annotations"];
        let section = format!("{url}#{}", name.to_lowercase());
        assert_eq!(annotations["runbook_url"], section);
        let cluster = "{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}";
        let names_cluster = text(&annotations["summary"]).contains(cluster);
        assert_eq!(
            names_cluster,
            !name.starts_with("StandbyOperator"),
            "{name}"
        );
        names.insert(name);
    }
    let sections = RUNBOOK.lines().filter_map(|line| line.strip_prefix("### "));
    assert_eq!(names, sections.collect());
}

#[test]
#[ignore = "needs Helm and promtool"]
fn alerts_can_be_labeled_and_disabled() {
    let all = rule_file("");
    let fewer = rule_file(
        "metrics.prometheusRule.alertLabels.team=storage,\
         metrics.prometheusRule.disabled={StandbyOperatorDown,StandbyOperatorErrors}",
    );
    assert_eq!(alerts(&fewer).len(), alerts(&all).len() - 2);
    assert_eq!(fewer["groups"][0]["name"], "standby.clusters");
    for alert in alerts(&fewer) {
        assert_eq!(alert["labels"]["team"], "storage");
        assert!(alert["labels"]["severity"].is_string(), "{alert}");
    }
}

#[test]
#[ignore = "needs Helm and promtool"]
fn dashboard_reaches_its_config_map_unchanged() {
    let map = object("dashboard", "metrics.dashboard.enabled=true");
    assert_eq!(map["metadata"]["labels"]["grafana_dashboard"], "1");
    assert_eq!(text(&map["data"]["standby.json"]).trim(), DASHBOARD.trim());
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("valid JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let ids: BTreeSet<_> = panels.iter().map(|panel| panel["id"].as_u64()).collect();
    assert_eq!(ids.len(), panels.len(), "Grafana needs unique panel IDs");
}

//! Checks that the CEL rules of `StandbyView` agree with `check_change`.

use kube_cel::Validator;
use kube_cel::compile_schema;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use serde_json::{Value, json};
use standby_api::{Closed, Consent, ConsentKind, StandbyViewSpec, check_change};
use standby_core::View;

const NODES: [&str; 4] = [
    "db-1/0000000000000001",
    "db-2/0000000000000002",
    "db-3/0000000000000003",
    // The same pod with a different volume is a different node.
    "db-2/00000000000000ff",
];

/// The schema of the spec. The CEL evaluator does not support optional `oldSelf`, so
/// `oldSelf.hasValue()` is replaced by `updating`.
fn schema(updating: bool) -> Value {
    let definition = standby_api::crds::definitions()
        .into_iter()
        .find(|definition| definition["spec"]["names"]["kind"] == "StandbyView")
        .expect("StandbyView has a CRD");
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut spec = schema["properties"]["spec"].clone();
    let rules = spec["x-kubernetes-validations"]
        .as_array_mut()
        .expect("the spec has rules");
    let mut replaced = 0;
    for rule in rules {
        if rule["optionalOldSelf"] == json!(true) {
            let text = rule["rule"].as_str().expect("a rule is a string");
            rule["rule"] = json!(text.replace("oldSelf.hasValue()", &updating.to_string()));
            rule.as_object_mut()
                .expect("a rule is an object")
                .remove("optionalOldSelf");
            replaced += 1;
        }
    }
    assert_eq!(replaced, 1, "exactly one rule applies to creation");
    spec
}

fn validate_cel(old: Option<&StandbyViewSpec>, new: &StandbyViewSpec) -> Result<(), String> {
    thread_local! {
        static COMPILED: [kube_cel::CompiledSchema; 2] =
            [compile_schema(&schema(false)), compile_schema(&schema(true))];
    }
    // The API server compares these lists as sets, but the evaluator compares them in order.
    let value = |spec: &StandbyViewSpec| {
        let mut spec = spec.clone();
        spec.synchronous.sort();
        spec.complete.sort();
        serde_json::to_value(spec).expect("a spec is JSON")
    };
    let old = old.map(value);
    COMPILED.with(|compiled| {
        Validator::new()
            .validate_compiled(
                &compiled[usize::from(old.is_some())],
                &value(new),
                old.as_ref(),
            )
            .map_err(|errors| errors.to_string())
    })
}

fn any_nodes() -> impl Strategy<Value = Vec<String>> {
    proptest::sample::subsequence(NODES.to_vec(), 0..=NODES.len())
        .prop_map(|nodes| nodes.into_iter().map(str::to_owned).collect())
}

fn any_node() -> impl Strategy<Value = String> {
    proptest::sample::select(NODES.to_vec()).prop_map(str::to_owned)
}

/// A run ID, biased so that most consecutive views share it.
fn any_run() -> impl Strategy<Value = String> {
    proptest::sample::select(vec!["one", "one", "one", "another"]).prop_map(str::to_owned)
}

prop_compose! {
    fn any_approval()(recovery in any::<bool>(), epoch in 1_i64..5) -> Consent {
        Consent {
            kind: if recovery { ConsentKind::Recovery } else { ConsentKind::AcceptDataLoss },
            epoch,
            by: "ada".into(),
            why: "the host burned".into(),
            may_lose: "the last second".into(),
        }
    }
}

prop_compose! {
    /// An arbitrary view, usually invalid.
    fn any_view()(
        cluster in 0_u8..8,
        epoch in 1_i64..5,
        primary in any_node(),
        run in any_run(),
        synchronous in any_nodes(),
        alone in proptest::bool::weighted(0.2),
        complete in any_nodes(),
        consent in proptest::option::weighted(0.3, any_approval()),
    ) -> StandbyViewSpec {
        StandbyViewSpec {
            cluster_id: if cluster == 0 { "other" } else { "this" }.into(),
            epoch, primary, run, synchronous, alone, complete, consent, closed: None,
        }
    }
}

prop_compose! {
    /// A view that is valid on its own.
    fn valid_view()(
        epoch in 1_i64..4,
        primary in any_node(),
        run in any_run(),
        others in any_nodes(),
        shape in 0_u8..3,
    ) -> StandbyViewSpec {
        let others: Vec<String> = others.into_iter().filter(|node| *node != primary).collect();
        let mut complete = if shape == 1 { Vec::new() } else { others.clone() };
        complete.push(primary.clone());
        complete.sort();
        StandbyViewSpec {
            cluster_id: "this".into(),
            epoch,
            primary,
            run,
            synchronous: if shape == 0 { others } else { Vec::new() },
            alone: shape == 1,
            complete,
            consent: None,
            closed: None,
        }
    }
}

/// A pair of views, biased toward valid transitions.
fn any_change() -> impl Strategy<Value = (StandbyViewSpec, StandbyViewSpec)> {
    let next_epoch = prop_oneof![8 => Just(1_i64), 1 => Just(0), 1 => Just(2), 1 => Just(-1)];
    let near = (
        valid_view(),
        valid_view(),
        next_epoch,
        proptest::option::weighted(0.4, any_approval()),
    )
        .prop_map(|(old, mut new, step, consent)| {
            new.epoch = (old.epoch + step).max(1);
            new.consent = consent.map(|consent| Consent {
                epoch: new.epoch,
                ..consent
            });
            (old, new)
        });
    let same = valid_view().prop_map(|view| (view.clone(), view));
    let any = (valid_view(), any_view());
    prop_oneof![6 => near, 1 => same, 3 => any]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, ..ProptestConfig::default() })]

    #[test]
    fn cel_and_rust_agree_on_updates(
        (old, new) in any_change()
    ) {
        let rust = check_change(Some(&old), &new);
        let cel = validate_cel(Some(&old), &new);
        prop_assert_eq!(rust.is_ok(), cel.is_ok(), "Rust: {:?}, CEL: {:?}", rust, cel);
    }

    #[test]
    fn cel_and_rust_agree_on_creation(
        new in prop_oneof![any_view(), valid_view()]
    ) {
        let rust = check_change(None, &new);
        let cel = validate_cel(None, &new);
        prop_assert_eq!(rust.is_ok(), cel.is_ok(), "Rust: {:?}, CEL: {:?}", rust, cel);
    }

    #[test]
    fn without_approval_cel_matches_check_successor(
        (old, new) in any_change()
    ) {
        // `View::check_successor` has no case for rewriting the same epoch.
        let epoch = if new.epoch == old.epoch { old.epoch + 1 } else { new.epoch };
        let new = StandbyViewSpec { consent: None, epoch, ..new };
        let view = |spec: &StandbyViewSpec| View::try_from(spec).expect("every node is well formed");
        let rust = view(&old).check_successor(&view(&new));
        let cel = validate_cel(Some(&old), &new);
        prop_assert_eq!(rust.is_ok(), cel.is_ok(), "Rust: {:?}, CEL: {:?}", rust, cel);
    }

    #[test]
    fn a_view_round_trips_through_its_spec(spec in valid_view()) {
        let view = View::try_from(&spec).expect("every node is well formed");
        prop_assert_eq!(View::try_from(&StandbyViewSpec::from(&view)), Ok(view));
    }
}

fn base() -> StandbyViewSpec {
    StandbyViewSpec {
        cluster_id: "this".into(),
        epoch: 7,
        primary: NODES[0].into(),
        run: "one".into(),
        synchronous: vec![NODES[1].into()],
        alone: false,
        complete: vec![NODES[0].into(), NODES[1].into()],
        consent: None,
        closed: None,
    }
}

fn promoted(node: &str) -> StandbyViewSpec {
    StandbyViewSpec {
        epoch: 8,
        primary: node.into(),
        synchronous: Vec::new(),
        complete: vec![node.into()],
        ..base()
    }
}

fn consent(kind: ConsentKind, epoch: i64) -> Consent {
    Consent {
        kind,
        epoch,
        by: "ada".into(),
        why: "both hosts burned".into(),
        may_lose: "the last second".into(),
    }
}

fn assert_both_reject(old: Option<&StandbyViewSpec>, new: &StandbyViewSpec, rule: &str) {
    assert!(check_change(old, new).is_err(), "{new:?}");
    let text = validate_cel(old, new).expect_err("the change is rejected");
    assert!(text.contains(rule), "{text}");
}

#[test]
fn promoting_a_lagging_node_needs_approval_for_that_epoch() {
    let stale = promoted(NODES[2]);
    assert_both_reject(
        Some(&base()),
        &stale,
        "was not complete in the recorded epoch",
    );
    assert_both_reject(
        Some(&base()),
        &stale
            .clone()
            .with_consent(consent(ConsentKind::AcceptDataLoss, 7)),
        "consent.epoch must equal epoch",
    );
    let approved = stale.with_consent(consent(ConsentKind::AcceptDataLoss, 8));
    assert_eq!(check_change(Some(&base()), &approved), Ok(()));
    assert_eq!(validate_cel(Some(&base()), &approved), Ok(()));
}

#[test]
fn forced_promotion_leaves_only_the_new_primary_complete() {
    let mut new = promoted(NODES[2]).with_consent(consent(ConsentKind::AcceptDataLoss, 8));
    new.complete.push(NODES[1].into());
    assert_both_reject(
        Some(&base()),
        &new,
        "complete must contain only the new primary",
    );
}

#[test]
fn forced_promotion_cannot_skip_epochs() {
    let mut new = promoted(NODES[2]).with_consent(consent(ConsentKind::AcceptDataLoss, 9));
    new.epoch = 9;
    assert_both_reject(Some(&base()), &new, "epoch must be one more than recorded");
}

#[test]
fn recorded_view_can_be_recreated_from_a_backup() {
    assert_eq!(check_change(None, &base()), Ok(()));
    assert_eq!(validate_cel(None, &base()), Ok(()));
    let never_recorded = StandbyViewSpec { epoch: 1, ..base() };
    assert_both_reject(None, &never_recorded, "the first view must have epoch 1");
}

#[test]
fn recovering_a_lost_view_needs_approval() {
    let mut new = promoted(NODES[0]);
    new.run.clear();
    new.epoch = 41;
    assert_both_reject(None, &new, "the first view must have epoch 1");
    let approved = new.with_consent(consent(ConsentKind::Recovery, 41));
    assert_eq!(check_change(None, &approved), Ok(()));
    assert_eq!(validate_cel(None, &approved), Ok(()));
    assert_eq!(
        validate_cel(Some(&base()), &approved),
        Ok(()),
        "restored from an older backup"
    );
}

#[test]
fn recovery_cannot_lower_the_epoch() {
    let new = StandbyViewSpec {
        epoch: 6,
        ..promoted(NODES[0])
    }
    .with_consent(consent(ConsentKind::Recovery, 6));
    assert_both_reject(Some(&base()), &new, "epoch must be one more than recorded");
}

#[test]
fn a_recorded_view_is_immutable() {
    let approved = base().with_consent(consent(ConsentKind::AcceptDataLoss, 7));
    assert_both_reject(Some(&base()), &approved, "a recorded view is immutable");
}

#[test]
fn generated_changes_include_valid_and_invalid_ones() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let mut valid = 0;
    let mut approved = 0;
    for _ in 0..1_000 {
        let (old, new) = any_change()
            .new_tree(&mut runner)
            .expect("a change")
            .current();
        if check_change(Some(&old), &new).is_ok() {
            valid += 1;
            approved += usize::from(new.consent.is_some());
        }
    }
    assert!((100..900).contains(&valid), "{valid} of 1000 changes pass");
    assert!(
        approved > 20,
        "{approved} of 1000 changes pass with an approval"
    );
}

fn closed(view: StandbyViewSpec) -> StandbyViewSpec {
    let closed = Some(Closed {
        site: "b".into(),
        superseded_by: None,
        last_epoch: 7,
        last_index: 10,
    });
    StandbyViewSpec { closed, ..view }
}

#[test]
fn only_a_promotion_of_the_site_follows_a_closing_view() {
    let acknowledging = closed(StandbyViewSpec { epoch: 8, ..base() });
    assert_both_reject(Some(&base()), &acknowledging, "a closing view must have no");
    let closing = closed(promoted(NODES[0]));
    assert_both_reject(Some(&closing), &promoted(NODES[0]), "immutable");
    let next = StandbyViewSpec {
        epoch: 9,
        ..promoted(NODES[0])
    };
    assert_both_reject(Some(&closing), &next, "the recorded view is closed");
    let forced = next
        .clone()
        .with_consent(consent(ConsentKind::AcceptDataLoss, 9));
    assert_both_reject(Some(&closing), &forced, "the recorded view is closed");
    let promotion = next.with_consent(consent(ConsentKind::Recovery, 9));
    for (old, new) in [(&base(), &closing), (&closing, &promotion)] {
        assert_eq!(check_change(Some(old), new), Ok(()));
        assert_eq!(validate_cel(Some(old), new), Ok(()));
    }
}

use super::*;

#[test]
fn view_round_trips() {
    let view = View::first(ClusterId("c".into()), NodeId::new("a", "1")).led_by("run");
    let view = view.with_synchronous(BTreeSet::from([NodeId::new("b", "2")]));
    assert_eq!(View::try_from(v1::View::from(&view)), Ok(view.clone()));
    let view = view.promote_with_loss(NodeId::new("c", "3"), standby_core::Index(40));
    assert_eq!(View::try_from(v1::View::from(&view)), Ok(view));
}

#[test]
fn missing_primary_is_named_in_the_error() {
    let mut view = v1::View::from(&View::first(ClusterId("c".into()), NodeId::new("a", "1")));
    view.primary = None;
    let error = View::try_from(view).expect_err("the view has no primary");
    assert!(error.to_string().contains("view.primary"), "{error}");
}

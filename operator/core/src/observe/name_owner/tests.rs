use super::name_conflict;

fn pvcs(all: &'static [(&str, &str)]) -> impl Fn(&str) -> Option<String> {
    move |name| Some(all.iter().find(|(pvc, _)| *pvc == name)?.1.to_owned())
}

/// `db` with groups `eu` and `eu-west`, and `db-eu` with group `west`.
fn both(cluster: &str, group: Option<&str>) -> bool {
    matches!(
        (cluster, group),
        ("db", None | Some("eu" | "eu-west")) | ("db-eu", None | Some("west"))
    )
}

#[test]
fn cluster_that_has_the_pvcs_keeps_the_names() {
    let of_group = &[("db-eu-2", "db")];
    assert_eq!(name_conflict("db", "db-eu", pvcs(of_group), both), None);
    let found = name_conflict("db-eu", "db-eu", pvcs(of_group), both);
    assert_eq!(found.as_deref(), Some("db"));
}

#[test]
fn retained_pvcs_of_a_deleted_cluster_keep_the_names() {
    let found = name_conflict("db", "db-eu", pvcs(&[("db-eu-1", "db-eu")]), |_, _| false);
    assert_eq!(found.as_deref(), Some("db-eu"));
}

#[test]
fn without_pvcs_exactly_one_claimant_wins() {
    for prefix in ["db-eu", "db-eu-west"] {
        let found = name_conflict("db", prefix, pvcs(&[]), both);
        assert_eq!(found.as_deref(), Some("db-eu"), "{prefix}");
        assert_eq!(
            name_conflict("db-eu", prefix, pvcs(&[]), both),
            None,
            "{prefix}"
        );
    }
}

#[test]
fn similar_names_do_not_conflict() {
    assert_eq!(name_conflict("db", "db-eu-east", pvcs(&[]), both), None);
    assert_eq!(
        name_conflict("db", "db", pvcs(&[("db-1", "other")]), both),
        None
    );
}

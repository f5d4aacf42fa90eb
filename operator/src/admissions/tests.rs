use super::*;

#[test]
fn a_slot_is_taken_before_the_cache_shows_it() {
    let admissions = Admissions::default();
    let settings = Settings::default();
    let fleet = |first| {
        let standing = |(name, state): (&str, _)| Standing {
            wave: 0,
            name: format!("shop/{name}"),
            state,
        };
        move || {
            [("a", first), ("b", UpgradeState::Waiting)]
                .map(standing)
                .into()
        }
    };
    let deferred = fleet(UpgradeState::Deferred);
    let waiting = fleet(UpgradeState::Waiting);
    assert_eq!(admissions.request("shop/b", deferred, &settings), Ok(()));
    let verdict = admissions.request("shop/a", waiting, &settings);
    assert_eq!(verdict, Err("shop/b tries the image first".to_owned()));
}

use super::*;
use crate::auth::tests::change;

fn record(author: &str, users: &[&str]) -> Credentials {
    let mut record = Credentials {
        author: author.into(),
        ..Credentials::default()
    };
    record.valid.insert("old".into(), Credential::default());
    for user in users {
        record.issue(user, 7);
    }
    record
}

fn store_with(record: &Credentials) -> AuthStore {
    let mut store = AuthStore::default();
    let changes = store.changes_for_credentials(record);
    change(&mut store, changes);
    store
}

#[test]
fn the_roles_keep_their_format() {
    let record = record("uid", &["shop"]);
    let store = store_with(&record);
    let roles = [
        "standby.dev:uid:1",
        "standby.dev:uid:old:0-0",
        "standby.dev:uid:shop:1-7",
    ];
    assert_eq!(Vec::from_iter(store.roles.keys()), roles);
    assert_eq!(*store.credentials, [record]);
}

#[test]
fn a_store_that_never_had_a_declared_user_gets_no_role() {
    let unused = Credentials::default();
    assert_eq!(AuthStore::default().changes_for_credentials(&unused), []);
}

#[test]
fn an_interrupted_update_withdraws_nothing_that_is_valid() {
    let first = record("home", &["a", "b"]);
    let rotated = record("home", &["a", "b", "a", "c"]);
    let site = record("site", &["a", "b"]);
    for (mut store, next) in [
        (AuthStore::default(), &first),
        (store_with(&first), &rotated),
        (store_with(&first), &site),
    ] {
        for step in store.changes_for_credentials(next) {
            change(&mut store, [step]);
            assert_eq!(store.later_credentials(next), None);
            if next.author != first.author {
                assert_eq!(store.later_credentials(&first), None);
            }
        }
        assert_eq!(*store.credentials, *std::slice::from_ref(next));
        assert_eq!(store.changes_for_credentials(next), []);
    }
}

#[test]
fn a_withdrawal_holds_if_either_copy_knows_it() {
    let (before, after) = (record("uid", &["a"]), record("uid", &["a", "a"]));
    for (stored, pushed) in [
        (&after, None),
        (&after, Some(&before)),
        (&before, Some(&after)),
    ] {
        let store = store_with(stored);
        assert!(!store.admits(pushed, "a", before.valid["a"]));
        assert!(store.admits(pushed, "a", after.valid["a"]));
        assert!(store.admits(pushed, "old", Credential::default()));
        assert!(!store.admits(pushed, "a", Credential::default()));
    }
    let store = store_with(&after);
    assert_eq!(store.changes_for_credentials(&before), []);
    assert_eq!(store.later_credentials(&before), Some(&after));
}

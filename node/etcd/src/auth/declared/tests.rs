use proptest::prelude::*;

use super::*;
use crate::auth::tests::{add_user as add_with_password, change, permit, setup};
use crate::auth::{Access, Permission as Use};
use crate::command::Caller;

fn user(name: &str, read: &[&str], read_write: &[&str]) -> User {
    let owned = |prefixes: &[&str]| prefixes.iter().map(|&prefix| prefix.into()).collect();
    User {
        name: name.into(),
        read: owned(read),
        read_write: owned(read_write),
        is_api_server: false,
    }
}

fn changes(store: &AuthStore, users: &[User], has_root_password: bool) -> Vec<Change> {
    store.changes_for(users, has_root_password, || "key".into())
}

/// Applies the list, and checks that this leaves nothing to do.
fn apply(store: &mut AuthStore, users: &[User], has_root_password: bool) {
    let planned = changes(store, users, has_root_password);
    change(store, planned);
    assert_eq!(changes(store, users, has_root_password), []);
}

fn may(store: &AuthStore, name: &str, permission: Use, key: &str) -> bool {
    let caller = Some(&Caller::named(name));
    let access = Access { store, caller };
    access.range(permission, key.as_bytes(), &[]).is_ok()
}

fn is_admin(store: &AuthStore, name: &str) -> bool {
    let caller = Some(&Caller::named(name));
    Access { store, caller }.admin().is_ok()
}

#[test]
fn the_first_user_enables_auth_and_never_locks_out_the_client_certificate() {
    let mut store = AuthStore::default();
    assert_eq!(changes(&store, &[], false), []);
    for step in changes(&store, &[user("shop", &[], &["/shop/"])], false) {
        assert!(!store.enabled, "enabling comes last");
        change(&mut store, [step]);
        assert!(is_admin(&store, CLIENT));
    }
    assert!(store.enabled && store.users[ROOT].has_no_password());

    apply(&mut store, &[], false);
    assert!(!may(&store, "shop", Use::Read, "/shop/a"));
    assert_eq!(Vec::from_iter(store.users.keys()), [CLIENT, ROOT]);
    assert!(is_admin(&store, CLIENT));
}

#[test]
fn the_client_certificate_gains_nothing_where_auth_was_on_or_has_a_password() {
    let users = [user("shop", &[], &["/shop/"])];
    let mut by_hand = AuthStore::default();
    change(&mut by_hand, setup());
    apply(&mut by_hand, &users, false);
    assert!(!is_admin(&by_hand, CLIENT));

    let mut store = AuthStore::default();
    apply(&mut store, &users, true);
    assert!(!store.enabled, "the root password enables it");
    apply(&mut store, &users, false);
    assert!(store.enabled && is_admin(&store, CLIENT));
    for has_root_password in [true, false] {
        apply(&mut store, &users, has_root_password);
        assert!(!is_admin(&store, CLIENT));
    }
}

#[test]
fn an_api_server_gets_the_compaction_key_and_no_other_beside_its_prefix() {
    let mut store = AuthStore::default();
    let kube = User {
        is_api_server: true,
        ..user("kube", &[], &["/régistré"])
    };
    apply(&mut store, &[kube], false);
    for key in ["compact_rev_key", "/régistré/health"] {
        assert!(may(&store, "kube", Use::Write, key), "{key}");
    }
    for key in ["compact_rev_key2", "/régistrê", "/r"] {
        assert!(!may(&store, "kube", Use::Read, key), "{key}");
    }
    assert!(!is_admin(&store, "kube"));
}

const NAMES: [&str; 3] = ["x", "y", "z"];
const PREFIXES: [&str; 4] = ["/", "/p/", "/p/q/", "/r/"];

fn lists() -> impl Strategy<Value = Vec<User>> {
    let prefixes = || prop::sample::subsequence(&PREFIXES, 0..=2);
    let users = prop::collection::btree_map(0..NAMES.len(), (prefixes(), prefixes()), 0..=3);
    users.prop_map(|users| {
        let users = users.iter();
        users
            .map(|(at, (read, written))| user(NAMES[*at], read, written))
            .collect()
    })
}

/// What root might type for a declared user.
fn by_hand(name: &str, kind: u8) -> Vec<Change> {
    let role = role_of(name);
    match kind {
        0 => vec![Change::DeleteUser(name.into())],
        1 => vec![Change::DeleteUser(name.into()), add_with_password(name)],
        2 => vec![Change::DeleteRole(role)],
        3 => vec![grant_role(name, ROOT), grant_role(name, "a")],
        _ => PREFIXES
            .map(|prefix| permit(&role, Type::Write, prefix, "0"))
            .into(),
    }
}

fn is_listed(users: &[User], name: &str, permission: Use, key: &str) -> bool {
    let mut named = users.iter().filter(|user| user.name == name);
    named.any(|user| {
        let read = user.read.iter().filter(|_| matches!(permission, Use::Read));
        let mut prefixes = read.chain(&user.read_write);
        prefixes.any(|prefix| key.starts_with(prefix))
    })
}

fn requests() -> impl Iterator<Item = (&'static str, Use, &'static str)> {
    let keys = ["/k", "/p/k", "/p/q/k", "/r/k", "a/k"];
    let of = move |name| keys.map(|key| [(name, Use::Read, key), (name, Use::Write, key)]);
    NAMES.into_iter().flat_map(of).flatten()
}

proptest! {
    #[test]
    fn interrupted_lists_and_changes_by_hand_end_in_exactly_the_last_list(
        earlier in prop::collection::vec((lists(), 0..20_usize), 0..4),
        last in lists(),
        edits in prop::collection::vec((0..3_usize, 0..5_u8), 0..4),
    ) {
        let mut store = AuthStore::default();
        change(&mut store, setup());
        let foreign = (store.users["a"].record.clone(), store.roles["a"].clone());
        for (users, steps) in earlier {
            let planned = changes(&store, &users, true);
            change(&mut store, planned.into_iter().take(steps));
        }
        let edits = edits.iter().filter_map(|(at, kind)| Some(by_hand(&last.get(*at)?.name, *kind)));
        for edit in edits.flatten() {
            if store.plan(&edit).is_ok() {
                change(&mut store, [edit]);
            }
        }
        let taken = last.iter().filter(|user| store.is_taken(&user.name));
        let deletions = Vec::from_iter(taken.map(|user| Change::DeleteUser(user.name.clone())));
        change(&mut store, deletions);
        apply(&mut store, &last, true);
        for (name, permission, key) in requests() {
            let expected = is_listed(&last, name, permission, key);
            prop_assert_eq!(may(&store, name, permission, key), expected, "{} {}", name, key);
        }
        prop_assert!(last.iter().all(|user| store.users[&user.name].has_no_password()));
        prop_assert_eq!((store.users.len(), store.roles.len()), (last.len() + 2, last.len() + 1));
        prop_assert_eq!((store.users["a"].record.clone(), store.roles["a"].clone()), foreign);
    }

    #[test]
    fn a_change_keeps_what_both_lists_permit_and_opens_nothing_else(old in lists(), new in lists()) {
        let mut store = AuthStore::default();
        change(&mut store, setup());
        apply(&mut store, &old, true);
        for step in changes(&store, &new, true) {
            change(&mut store, [step]);
            for (name, permission, key) in requests() {
                let answers = [&old, &new].map(|users| is_listed(users, name, permission, key));
                prop_assert!(answers.contains(&may(&store, name, permission, key)), "{} {}", name, key);
            }
        }
    }
}

proptest! {
    #[test]
    fn a_narrowing_list_leaves_what_both_lists_permit(
        prefixes in prop::array::uniform4(prop::collection::vec("[ab]{1,2}", 0..3)),
    ) {
        let [old, new] = [0, 2].map(|at| User {
            name: "u".into(),
            read: prefixes[at].clone(),
            read_write: prefixes[at + 1].clone(),
            is_api_server: false,
        });
        let [mut store, mut wanted] = [AuthStore::default(), AuthStore::default()];
        apply(&mut store, &[old, user("gone", &["a"], &[])], false);
        let list = [new, user("added", &["a"], &[])];
        apply(&mut wanted, &list, false);
        let before = store.clone();
        let planned = store.changes_within(&list);
        change(&mut store, planned);
        prop_assert_eq!(store.changes_within(&list), []);
        prop_assert!(is_admin(&store, CLIENT));
        for name in ["u", "gone", "added"] {
            for key in ["a", "aa", "aaa", "ab", "b", "ba", "bb"] {
                for permission in [Use::Read, Use::Write] {
                    let may = |store| may(store, name, permission, key);
                    prop_assert_eq!(may(&store), may(&before) && may(&wanted), "{} {}", name, key);
                }
            }
        }
    }
}

use futures::FutureExt;

use super::*;

#[test]
fn a_host_is_silent_while_any_of_its_primaries_is_lost_and_wakes_the_election_once() {
    let leadership = Leadership::default();
    let set = |name: &str, host: Option<&str>| {
        let key = Key {
            namespace: "shop".into(),
            name: name.into(),
        };
        leadership.set_silent_host(&key, host.map(str::to_owned));
        leadership.host_fell_silent().now_or_never().is_some()
    };
    assert!(set("one", Some("h1")));
    assert!(!set("one", Some("h1")));
    assert!(!set("two", Some("h1")));
    assert!(!set("one", None));
    assert_eq!(leadership.silent_hosts(), ["h1".to_owned()].into());
    assert!(!set("two", None));
    assert!(leadership.silent_hosts().is_empty());
}

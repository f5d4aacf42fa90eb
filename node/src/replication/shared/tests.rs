use super::*;

#[test]
fn leased_read_requires_an_unexpired_lease() {
    let shared = Shared::new(Index(3));
    assert_eq!(shared.leased_read(Micros(10)), None);
    shared.set_commit(Index(7));
    shared.set_lease(Micros(20));
    assert_eq!(shared.leased_read(Micros(19)), Some(Index(7)));
    assert_eq!(shared.leased_read(Micros(20)), None);
    shared.set_lease(Micros(0));
    assert_eq!(shared.leased_read(Micros(19)), None);
}

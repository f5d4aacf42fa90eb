use super::*;

#[test]
fn only_changed_slices_are_written() {
    let slice = |kind: &str| EndpointSlice {
        address_type: kind.to_owned(),
        ..EndpointSlice::default()
    };
    let all = vec![slice("IPv4"), slice("IPv6")];
    let some = Slices::to_write(all.clone(), Some(&digests(&all[..1])));
    assert_eq!(some.changed, all[1..]);
    assert_eq!(Slices::to_write(all.clone(), None).changed, all);
}

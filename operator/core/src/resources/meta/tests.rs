use super::*;

#[test]
fn serial_is_parsed_only_from_pods_of_the_cluster() {
    assert_eq!(serial_of("db", &pod_name("db", 12)), Some(12));
    for pod in [
        "db-0", "db-01", "db-+1", "db-x-1", "db", "dbx-1", "other-1", "db-1-1",
    ] {
        assert_eq!(serial_of("db", pod), None, "{pod}");
    }
    assert_eq!(serial_of("db-1", "db-1-2"), Some(2));
}

use super::*;

#[test]
fn each_flag_accepts_only_its_own_omission() {
    for allow_missing_keys in [false, true] {
        let omissions = Omissions {
            allow_missing_keys,
            allow_missing_writes: !allow_missing_keys,
        };
        let keys = omissions.check_keys(Some("it lacks keys"));
        let writes = omissions.check_writes(Some("it lacks writes".to_owned()));
        assert_eq!(keys.is_ok(), allow_missing_keys);
        assert_eq!(writes.is_err(), allow_missing_keys);
    }
}

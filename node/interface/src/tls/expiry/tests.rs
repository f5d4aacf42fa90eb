use super::*;

#[test]
fn certificate_counts_from_its_last_tenth_until_its_last_connection_closes() {
    let mut params = rcgen::CertificateParams::default();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "shop");
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(2020, 1, 21);
    let issued = params
        .self_signed(&rcgen::KeyPair::generate().unwrap())
        .unwrap();
    let on = |day| {
        let found = expiring(rcgen::date_time_ymd(2020, 1, day).unix_timestamp());
        found
            .into_iter()
            .map(|(validity, connections)| (validity.subject, connections))
            .collect::<Vec<_>>()
    };
    let [first, second] = [(); 2].map(|()| watch(issued.der()));
    assert_eq!(on(18), []);
    assert_eq!(on(19), [("CN=shop".to_owned(), 2)]);
    drop(first);
    assert_eq!(on(25), [("CN=shop".to_owned(), 1)]);
    drop(second);
    assert_eq!(on(25), []);
}

use k8s_openapi::ByteString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, Time};

use super::*;
use crate::resources::secret_keys::KEY_CA;

#[test]
fn certificate_issued_by_a_fast_clock_is_reissued() {
    let now: Timestamp = "2026-03-01T12:00:00Z".parse().expect("valid timestamp");
    let days = |days: i64| SignedDuration::from_hours(24 * days);
    let authority = Authority::new("db", "shop", now).expect("generate the CA");
    let issued_ahead_by = |ahead: SignedDuration, written: SignedDuration| {
        let issued = authority
            .issue(&Subject::Client, now + ahead)
            .expect("issue the certificate");
        let data = [
            (KEY_CERTIFICATE, issued.certificate_pem),
            (KEY_PRIVATE, issued.key_pem),
            (KEY_CA, issued.ca_pem),
        ];
        let data = data.map(|(key, pem)| (key.to_owned(), ByteString(pem.into_bytes())));
        let mut stored = Secret {
            data: Some(data.into()),
            ..Secret::default()
        };
        stored.metadata.managed_fields = Some(vec![ManagedFieldsEntry {
            time: Some(Time(now + written)),
            ..ManagedFieldsEntry::default()
        }]);
        authority.renewal(&stored, &Subject::Client, now)
    };
    assert_eq!(
        issued_ahead_by(days(6), days(0)),
        None,
        "covered by backdating"
    );
    let early = Some(Renewal::Early(now + days(23)));
    assert_eq!(issued_ahead_by(days(30), days(0)), early);
    let all_clocks = issued_ahead_by(days(30), days(30));
    assert_eq!(all_clocks, early, "the API server's clock was ahead too");
    let behind = issued_ahead_by(days(300), days(300));
    assert_eq!(
        behind, None,
        "a certificate issued now might already be expired"
    );
}

//! A certificate authority for tests.

#![expect(
    clippy::missing_panics_doc,
    reason = "invalid parameters are a bug in the test"
)]

use rcgen::KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

const VALID: &str = "a test's certificate parameters are valid";

/// A certificate and its key, in PEM.
pub type Pair = (String, String);

/// A certificate whose key signs others.
pub struct Ca {
    /// Its own certificate and key.
    pub own: Pair,
    params: CertificateParams,
    issuer: Issuer<'static, KeyPair>,
}

fn params(common_name: &str, names: &[&str]) -> CertificateParams {
    let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).expect(VALID);
    (params.distinguished_name).push(DnType::CommonName, common_name);
    params
}

impl Ca {
    /// A self-signed CA, as `openssl req -x509` makes it.
    pub fn new(name: &str) -> Self {
        let mut params = params(name, &[]);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect(VALID);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyCertSign, CrlSign, DigitalSignature];
        let certificate = params.self_signed(&key).expect(VALID);
        let own = (certificate.pem(), key.serialize_pem());
        let issuer = Issuer::new(params.clone(), key);
        Self {
            own,
            params,
            issuer,
        }
    }

    /// The holder of a client's certificate, acting as a CA.
    pub fn from_client(common_name: &str, own: Pair) -> Self {
        let key = KeyPair::from_pem(&own.1).expect(VALID);
        let params = params(common_name, &[]);
        let issuer = Issuer::new(params.clone(), key);
        Self {
            own,
            params,
            issuer,
        }
    }

    /// Another certificate for this CA's name and key, which expires when `year` begins.
    pub fn own_until(&self, year: i32) -> Pair {
        let mut params = self.params.clone();
        params.not_after = date_time_ymd(year, 1, 1);
        let certificate = params.self_signed(self.issuer.key()).expect(VALID);
        (certificate.pem(), self.own.1.clone())
    }

    /// An intermediate CA that this one has issued.
    #[must_use]
    pub fn intermediate(&self, name: &str) -> Self {
        let mut ca = Self::new(name);
        let certificate = ca.params.signed_by(ca.issuer.key(), &self.issuer);
        ca.own.0 = certificate.expect(VALID).pem();
        ca
    }

    /// Issues a certificate for the alternative `names`.
    pub fn issue(&self, serial: u64, common_name: &str, names: &[&str]) -> Pair {
        let mut params = params(common_name, names);
        params.serial_number = Some(serial.into());
        self.sign(&params).expect(VALID)
    }

    /// Issues a certificate with `params` for a new key.
    pub fn sign(&self, params: &CertificateParams) -> anyhow::Result<Pair> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// A revocation list that has long expired.
    pub fn revoke(&self, serial: u64) -> rcgen::CertificateRevocationList {
        let revoked = RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2020, 2, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).expect(VALID)
    }
}

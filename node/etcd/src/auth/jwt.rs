//! Signs and verifies JSON Web Tokens, with the options of etcd's `--auth-token jwt,…`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Validation};
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::Signer;
use serde_json::{Value, json};
use standby_core::input::text_or_binary;
use standby_interface::units::parse_duration_ms;

use crate::limits::TOKEN_TTL_S;

const METHODS: &str = "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA, HS256, HS384 \
                       or HS512";

enum SigningKey {
    Secret(EncodingKey),
    /// From rustls, because it reads every usual encoding of a private key.
    Private(Arc<dyn Signer>),
}

/// The keys and settings for JWTs.
pub(super) struct Jwt {
    algorithm: Algorithm,
    /// `None` if another service issues the tokens.
    signing: Option<SigningKey>,
    verifying: DecodingKey,
    pub ttl: Duration,
}

impl Jwt {
    /// Parses the comma-separated options after `jwt`, and reads the keys that they name.
    pub fn load<'a>(options: impl Iterator<Item = &'a str>) -> Result<Self, String> {
        let mut given = BTreeMap::new();
        for option in options {
            let Some((name @ ("sign-method" | "pub-key" | "priv-key" | "ttl"), value)) =
                option.split_once('=')
            else {
                let valid = "sign-method=METHOD, pub-key=FILE, priv-key=FILE or ttl=DURATION";
                return Err(format!("{option:?} must be {valid}"));
            };
            if given.insert(name, value).is_some() {
                return Err(format!("{name} is given twice"));
            }
        }
        given.retain(|_, value| !value.is_empty());
        let algorithm = given.get("sign-method").and_then(|name| name.parse().ok());
        let algorithm = algorithm.ok_or_else(|| format!("sign-method must be {METHODS}"))?;
        let ttl = given.get("ttl").map(|text| parse_duration_ms(text));
        let ttl = ttl.transpose().map_err(|why| format!("ttl {why}"))?;
        let read = |name: &str| {
            let read = |path| std::fs::read(path).map_err(|why| format!("{name} {path}: {why}"));
            given.get(name).copied().map(read).transpose()
        };
        let private = read("priv-key")?;
        let public = read("pub-key")?;
        let (signing, verifying) = keys(algorithm, private.as_deref(), public.as_deref())?;
        let jwt = Self {
            algorithm,
            signing,
            verifying,
            ttl: ttl.map_or(Duration::from_secs(TOKEN_TTL_S), Duration::from_millis),
        };
        let probe = jwt.sign(&json!({}));
        if jwt.signing.is_some() && probe.and_then(|token| jwt.verify(&token)).is_none() {
            return Err("pub-key and priv-key do not match".to_owned());
        }
        Ok(jwt)
    }

    /// Returns a token with these `claims`; `None` without a private key.
    pub fn sign(&self, claims: &Value) -> Option<String> {
        let header = json!({"alg": self.algorithm, "typ": "JWT"});
        let [header, claims] =
            [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = format!("{header}.{claims}");
        let signature = match self.signing.as_ref()? {
            SigningKey::Secret(key) => {
                jsonwebtoken::crypto::sign(message.as_bytes(), key, self.algorithm).ok()?
            }
            SigningKey::Private(key) => {
                let signature = key.sign(message.as_bytes()).ok()?;
                URL_SAFE_NO_PAD.encode(match self.algorithm {
                    Algorithm::ES256 => fixed_width(&signature, 32)?,
                    Algorithm::ES384 => fixed_width(&signature, 48)?,
                    _ => signature,
                })
            }
        };
        Some(format!("{message}.{signature}"))
    }

    /// Returns the claims of a token with a valid signature. The caller checks its times.
    pub fn verify(&self, token: &str) -> Option<Value> {
        let mut validation = Validation::new(self.algorithm);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        let decoded = jsonwebtoken::decode(token, &self.verifying, &validation);
        Some(decoded.ok()?.claims)
    }
}

fn keys(
    algorithm: Algorithm,
    private: Option<&[u8]>,
    public: Option<&[u8]>,
) -> Result<(Option<SigningKey>, DecodingKey), String> {
    let scheme = match algorithm {
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
            let secret = private.filter(|secret| !secret.is_empty());
            let secret = secret.ok_or("priv-key must name a file with the shared secret")?;
            let unusable = |why| format!("priv-key: {why}");
            let signing = EncodingKey::from_secret(secret).map_err(unusable)?;
            let verifying = DecodingKey::from_secret(secret).map_err(unusable)?;
            return Ok((Some(SigningKey::Secret(signing)), verifying));
        }
        Algorithm::RS256 => SignatureScheme::RSA_PKCS1_SHA256,
        Algorithm::RS384 => SignatureScheme::RSA_PKCS1_SHA384,
        Algorithm::RS512 => SignatureScheme::RSA_PKCS1_SHA512,
        Algorithm::PS256 => SignatureScheme::RSA_PSS_SHA256,
        Algorithm::PS384 => SignatureScheme::RSA_PSS_SHA384,
        Algorithm::PS512 => SignatureScheme::RSA_PSS_SHA512,
        Algorithm::ES256 => SignatureScheme::ECDSA_NISTP256_SHA256,
        Algorithm::ES384 => SignatureScheme::ECDSA_NISTP384_SHA384,
        Algorithm::EdDSA => SignatureScheme::ED25519,
        _ => return Err(format!("sign-method must be {METHODS}")),
    };
    let mut signing = None;
    let mut public = public.map(text_or_binary);
    if let Some(pem) = private.map(text_or_binary) {
        let unusable = || format!("priv-key is not a PEM private key for {algorithm:?}");
        let key = PrivateKeyDer::from_pem_slice(&pem).map_err(|_| unusable())?;
        let key =
            rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).map_err(|_| unusable())?;
        let signer = key.choose_scheme(&[scheme]).ok_or_else(unusable)?;
        signing = Some(SigningKey::Private(signer.into()));
        public = public.or_else(|| {
            let der = STANDARD.encode(key.public_key()?);
            Some(format!("-----BEGIN PUBLIC KEY-----\n{der}\n-----END PUBLIC KEY-----\n").into())
        });
    }
    let public = public.ok_or("pub-key or priv-key is required")?;
    let verifying = match algorithm {
        Algorithm::ES256 | Algorithm::ES384 => DecodingKey::from_ec_pem(&public),
        Algorithm::EdDSA => DecodingKey::from_ed_pem(&public),
        _ => DecodingKey::from_rsa_pem(&public),
    };
    let unusable = |_| format!("pub-key is not a PEM public key or certificate for {algorithm:?}");
    Ok((signing, verifying.map_err(unusable)?))
}

/// Converts a DER-encoded ECDSA signature to the two numbers of `width` bytes that a JWT has.
fn fixed_width(der: &[u8], width: usize) -> Option<Vec<u8>> {
    // Every length is below 128, so each tag and length takes two bytes.
    let mut rest = der.get(2..)?;
    let mut fixed = Vec::new();
    while let [_, length, after @ ..] = rest {
        let number;
        (number, rest) = after.split_at_checked(usize::from(*length))?;
        let number = &number[number.len().saturating_sub(width)..];
        fixed.resize(fixed.len() + width - number.len(), 0);
        fixed.extend_from_slice(number);
    }
    Some(fixed)
}

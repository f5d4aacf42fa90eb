//! ring, extended with the ECDSA that Go and OpenSSL also have: P-521, and SHA-512 on any curve.
//! ring comes first, so the other crates run only for such keys and signatures.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::pkcs8::DecodePrivateKey as _;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{
    ClientConfig, ConfigBuilder, Error, NamedGroup, ServerConfig, SignatureAlgorithm,
    SignatureScheme, WantsVerifier,
};

const P521_SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// ring alone, without the extensions of [`provider`].
#[must_use]
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but aws-lc would be a second C library to build"
)]
pub fn ring_provider() -> CryptoProvider {
    CryptoProvider {
        // A client sends a key share for the first, so that must be one that servers accept.
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..rustls::crypto::ring::default_provider()
    }
}

/// ring without P-384 for the key exchange.
pub(super) fn fast_provider() -> CryptoProvider {
    let mut provider = ring_provider();
    provider.kx_groups.retain(|group| is_fast(group.name()));
    provider
}

pub(super) fn is_fast(group: NamedGroup) -> bool {
    matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1)
}

/// Starts a client's settings with ring, for TLS 1.2 and 1.3.
///
/// # Panics
///
/// If ring lacks both versions.
#[must_use]
pub fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(ring_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
}

/// Starts the settings of a server whose clients are our own programs, for TLS 1.2 and 1.3.
///
/// # Panics
///
/// If ring lacks both versions.
#[must_use]
pub fn server_builder() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    ServerConfig::builder_with_provider(Arc::new(fast_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
}

/// The cryptography for certificates that users supply.
#[must_use]
pub fn provider() -> CryptoProvider {
    CryptoProvider {
        signature_verification_algorithms: *ALGORITHMS,
        key_provider: &Keys,
        ..ring_provider()
    }
}

/// TLS 1.3 takes only the first algorithm of a scheme. In TLS 1.2, a scheme fixes only the hash.
static ADDED: [Ecdsa; 5] = [
    Ecdsa(Curve::P521, Hash::Sha512),
    Ecdsa(Curve::P384, Hash::Sha512),
    Ecdsa(Curve::P256, Hash::Sha512),
    Ecdsa(Curve::P521, Hash::Sha384),
    Ecdsa(Curve::P521, Hash::Sha256),
];

pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = ring_provider().signature_verification_algorithms;
    let schemes = ring.mapping.iter().copied().chain([(P521_SCHEME, &[][..])]);
    let mapping = schemes.map(|(scheme, own)| (scheme, extended(own, |other| other == scheme)));
    WebPkiSupportedAlgorithms {
        all: extended(ring.all, |_| true),
        mapping: mapping.collect::<Vec<_>>().leak(),
    }
});

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

fn extended(own: &[Algorithm], wants: impl Fn(SignatureScheme) -> bool) -> &'static [Algorithm] {
    let added = ADDED.iter().filter(|Ecdsa(_, hash)| wants(hash.scheme()));
    let all = own
        .iter()
        .copied()
        .chain(added.map(|algorithm| algorithm as Algorithm));
    all.collect::<Vec<_>>().leak()
}

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    fn scheme(&self) -> SignatureScheme {
        match self {
            Self::Sha256 => SignatureScheme::ECDSA_NISTP256_SHA256,
            Self::Sha384 => SignatureScheme::ECDSA_NISTP384_SHA384,
            Self::Sha512 => P521_SCHEME,
        }
    }
}

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = match self.1 {
            Hash::Sha256 => &SHA256,
            Hash::Sha384 => &SHA384,
            Hash::Sha512 => &SHA512,
        };
        let verify = match self.0 {
            Curve::P256 => verify::<p256::ecdsa::VerifyingKey, p256::ecdsa::DerSignature>,
            Curve::P384 => verify::<p384::ecdsa::VerifyingKey, p384::ecdsa::DerSignature>,
            Curve::P521 => verify::<p521::ecdsa::VerifyingKey, p521::ecdsa::DerSignature>,
        };
        verify(key, digest::digest(hash, message).as_ref(), signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

fn verify<K, S>(key: &[u8], digest: &[u8], signature: &[u8]) -> Option<()>
where
    K: PrehashVerifier<S> + for<'a> TryFrom<&'a [u8]>,
    S: for<'a> TryFrom<&'a [u8]>,
{
    let key = K::try_from(key).ok()?;
    let signature = S::try_from(signature).ok()?;
    key.verify_prehash(digest, &signature).ok()
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        rustls::crypto::ring::sign::any_supported_type(&der).or_else(|error| {
            let key = match &der {
                PrivateKeyDer::Sec1(_) => p521::SecretKey::from_sec1_der(der.secret_der()).ok(),
                _ => p521::SecretKey::from_pkcs8_der(der.secret_der()).ok(),
            };
            Ok(Arc::new(P521Key(key.ok_or(error)?.into())) as _)
        })
    }
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered
            .contains(&P521_SCHEME)
            .then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let point = self.0.verifying_key().to_sec1_point(false);
        Some(public_key_to_spki(&alg_id::ECDSA_P521, point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed: Result<p521::ecdsa::DerSignature, _> = self.0.try_sign(message);
        let signature = signed.map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        P521_SCHEME
    }
}

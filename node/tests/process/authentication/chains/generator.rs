//! Generates chains of certificates. It writes their DER, because rcgen writes only what is advisable.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::variations::{CONSTRAINTS, LEAVES, NAMES, OTHERS, PATHS, Place, Variation};

/// The last byte of an extension's OID below 2.5.29.
pub const SUBJECT_KEY: u8 = 14;
pub const KEY_USAGE: u8 = 15;
pub const ALTERNATIVE_NAMES: u8 = 17;
pub const BASIC: u8 = 19;
pub const AUTHORITY_KEY: u8 = 35;
pub const EXTENDED_USAGE: u8 = 37;

pub const TRUE: &[u8] = &[1, 1, 0xff];
const ECDSA_SHA256: &[u8] = &[0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
/// Every handshake names all roots, so the time grows with the square of the number of chains.
const RANDOM_CHAINS: usize = 100;

pub fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = u16::try_from(content.len()).expect("a small certificate");
    let header = match length.to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [header, content].concat()
}

pub fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    der(0x30, parts)
}

pub fn name(common_name: &str) -> Vec<u8> {
    let attribute = sequence(&[&[6, 3, 0x55, 4, 3], &der(12, &[common_name.as_bytes()])]);
    sequence(&[&der(0x31, &[&attribute])])
}

/// How a certificate differs from an ordinary one, besides its extensions and dates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    Trusted,
    /// The client does not send it.
    Absent,
    Version1,
    NegativeSerial,
    Forged,
    NamedLikeIssuer,
    /// etcd would not start with it in its trusted file.
    Malformed,
}

/// A certificate before it is signed.
pub struct Draft {
    /// Each OID, whether it is critical, and the value.
    pub extensions: Vec<(Vec<u8>, bool, Vec<u8>)>,
    pub years: [u32; 2],
    pub marks: Vec<Mark>,
}

impl Draft {
    /// A certificate that every server accepts. `index` counts from the root.
    fn ordinary(index: u8, is_leaf: bool) -> Self {
        let mut draft = Self {
            extensions: Vec::new(),
            years: [2020, 4000],
            marks: Vec::new(),
        };
        draft.set(SUBJECT_KEY, false, vec![4, 1, index]);
        let issuer = index.saturating_sub(1);
        draft.set(AUTHORITY_KEY, false, sequence(&[&[0x80, 1, issuer]]));
        if index == 0 {
            draft.marks.push(Mark::Trusted);
        }
        if is_leaf {
            draft.name(2, b"app.example.org");
        } else {
            draft.set(BASIC, true, sequence(&[TRUE]));
            draft.set(KEY_USAGE, true, vec![3, 2, 1, 0x06]);
            draft.marks.extend((index == 0).then_some(Mark::Absent));
        }
        draft
    }

    pub fn remove(&mut self, id: u8) {
        self.extensions.retain(|(oid, ..)| *oid != [0x55, 29, id]);
    }

    pub fn set(&mut self, id: u8, is_critical: bool, value: Vec<u8>) {
        self.remove(id);
        (self.extensions).push((vec![0x55, 29, id], is_critical, value));
    }

    /// Sets the only alternative name.
    pub fn name(&mut self, kind: u8, value: &[u8]) {
        let name = der(0x80 | kind, &[value]);
        self.set(ALTERNATIVE_NAMES, false, sequence(&[&name]));
    }

    fn has(&self, mark: Mark) -> bool {
        self.marks.contains(&mark)
    }

    fn sign(&self, own: &(Vec<u8>, KeyPair), issuer: &(Vec<u8>, KeyPair)) -> Vec<u8> {
        let [from, until] = self.years.map(|year| match year {
            ..2050 => der(23, &[format!("{:02}0101000000Z", year % 100).as_bytes()]),
            _ => der(24, &[format!("{year}0101000000Z").as_bytes()]),
        });
        let mut extensions = Vec::new();
        for (oid, is_critical, value) in &self.extensions {
            let flag = if *is_critical { TRUE } else { &[] };
            extensions.extend(sequence(&[&der(6, &[oid]), flag, &der(4, &[value])]));
        }
        let (version, extensions) = if self.has(Mark::Version1) {
            (Vec::new(), Vec::new())
        } else {
            let extensions = der(0xa3, &[&sequence(&[&extensions])]);
            (der(0xa0, &[&[2, 1, 2]]), extensions)
        };
        let serial = if self.has(Mark::NegativeSerial) {
            0x87
        } else {
            7
        };
        let signed = sequence(&[
            &version,
            &[2, 1, serial],
            ECDSA_SHA256,
            &issuer.0,
            &sequence(&[&from, &until]),
            &own.0,
            &own.1.subject_public_key_info(),
            &extensions,
        ]);
        let (_, key) = if self.has(Mark::Forged) { own } else { issuer };
        let signature = key.sign(&signed).expect("sign");
        sequence(&[&signed, ECDSA_SHA256, &der(3, &[&[0], &signature])])
    }
}

/// A client's chain, with a root of its own.
pub struct Chain {
    pub description: String,
    /// The differences in the manual that may apply to it.
    pub differences: Vec<&'static str>,
    pub trusted: Vec<CertificateDer<'static>>,
    pub presented: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

/// A number of certificates, and the variations of each, counted from the root.
type Plan = (u8, Vec<(u8, &'static Variation)>);

/// The indexes in a chain of `length` that `variation` applies to.
fn indexes(length: u8, variation: &Variation) -> Vec<u8> {
    let place = |index| match index {
        _ if index + 1 == length => Place::Leaf,
        0 => Place::Root,
        _ => Place::Intermediate,
    };
    let applies = |index: &u8| variation.places.contains(&place(*index));
    (0..length).filter(applies).collect()
}

fn build(number: usize, (length, variations): &Plan) -> Option<Chain> {
    let ordinary = |index| Draft::ordinary(index, index + 1 == *length);
    let mut drafts: Vec<_> = (0..*length).map(ordinary).collect();
    let mut differences = Vec::from_iter((*length > 8).then_some(super::variations::LONG));
    let mut description = vec![format!("{length} certificates")];
    for (index, variation) in variations {
        (variation.change)(&mut drafts[usize::from(*index)]);
        differences.extend(variation.differences);
        description.push(format!("{index}: {}", variation.name));
    }
    let (mut trusted, mut presented) = (Vec::new(), Vec::new());
    let mut issuer: Option<(Vec<u8>, KeyPair)> = None;
    for (index, draft) in drafts.iter().enumerate() {
        let subject = match &issuer {
            Some((name, _)) if draft.has(Mark::NamedLikeIssuer) => name.clone(),
            _ => name(&format!("{number}-{index}")),
        };
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let own = (subject, key);
        let certificate = CertificateDer::from(draft.sign(&own, issuer.as_ref().unwrap_or(&own)));
        if draft.has(Mark::Trusted) {
            if draft.has(Mark::Malformed) {
                return None;
            }
            trusted.push(certificate.clone());
        }
        if !draft.has(Mark::Absent) {
            presented.insert(0, certificate);
        }
        issuer = Some(own);
    }
    Some(Chain {
        description: description.join("; "),
        differences,
        trusted,
        presented,
        key: PrivateKeyDer::Pkcs8(issuer?.1.serialize_der().into()),
    })
}

/// Each variation at each place, the pairs that act on each other, and random combinations. The first
/// chain is ordinary.
pub fn chains(seed: u64) -> Vec<Chain> {
    let all: Vec<_> = [CONSTRAINTS, NAMES, PATHS, LEAVES, OTHERS]
        .into_iter()
        .flatten()
        .collect();
    let mut plans: Vec<Plan> = [2, 1, 3, 8, 9].map(|length| (length, Vec::new())).into();
    for length in 1..=3 {
        for variation in &all {
            let indexes = indexes(length, variation).into_iter();
            plans.extend(indexes.map(|index| (length, vec![(index, *variation)])));
        }
    }
    for (length, firsts, seconds) in [
        (3, CONSTRAINTS, NAMES),
        (3, PATHS, PATHS),
        (4, PATHS, PATHS),
    ] {
        let placed = |group: &'static [Variation]| {
            group.iter().flat_map(move |variation| {
                let indexes = indexes(length, variation).into_iter();
                indexes.map(move |index| (index, variation))
            })
        };
        for first in placed(firsts) {
            let below = placed(seconds).filter(|second| second.0 > first.0);
            plans.extend(below.map(|second| (length, vec![first, second])));
        }
    }
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..RANDOM_CHAINS {
        let length = random.random_range(2..=4);
        let variations = (0..random.random_range(2..=4)).filter_map(|_| {
            let variation = *all.choose(&mut random)?;
            Some((*indexes(length, variation).choose(&mut random)?, variation))
        });
        plans.push((length, variations.collect()));
    }
    let plans = plans.iter().enumerate();
    plans
        .filter_map(|(number, plan)| build(number, plan))
        .collect()
}

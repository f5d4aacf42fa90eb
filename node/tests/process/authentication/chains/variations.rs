//! The ways in which a certificate can differ from an ordinary one.

use super::generator::{
    ALTERNATIVE_NAMES, AUTHORITY_KEY, BASIC, Draft, EXTENDED_USAGE, KEY_USAGE, Mark, SUBJECT_KEY,
    TRUE, der, name, sequence,
};

// How the manual's rows begin for what only another server admits.
pub const WEAK_KEY: &str = "An RSA key below";
pub const LONG: &str = "More than six";
const OLD_LEAF: &str = "A client of version 1";
const OLD_CA: &str = "A trusted intermediate CA of version 1";
const POLICIES: &str = "Below the trusted CA";
const CONSTRAINT: &str = "A name constraint";
const RENEWED: &str = "A CA that has its issuer's name";
const ODD: &str = "A repeated extension";
// How its items begin for what `runzeo` refuses and a node admits.
const STRICT: &str = "Certificates that only";
const ANY: &str = "`anyExtendedKeyUsage`";
const ABOVE: &str = "A trusted certificate";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Root,
    Intermediate,
    Leaf,
}

const ALL: &[Place] = &[Place::Root, Place::Intermediate, Place::Leaf];
const CAS: &[Place] = &[Place::Root, Place::Intermediate];
const ISSUED: &[Place] = &[Place::Intermediate, Place::Leaf];
const ROOT: &[Place] = &[Place::Root];
const MIDDLE: &[Place] = &[Place::Intermediate];
const LEAF: &[Place] = &[Place::Leaf];

pub struct Variation {
    pub name: &'static str,
    pub places: &'static [Place],
    /// The differences between the servers that it may cause.
    pub differences: &'static [&'static str],
    pub change: fn(&mut Draft),
}

const fn vary(
    name: &'static str,
    places: &'static [Place],
    differences: &'static [&'static str],
    change: fn(&mut Draft),
) -> Variation {
    Variation {
        name,
        places,
        differences,
        change,
    }
}

const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const OTHER_NAME: &[u8] = &[0xa0, 9, 6, 2, 0x2a, 3, 0xa0, 3, 12, 1, b'a'];
const POLICY: &[u8] = &[6, 2, 0x2a, 3];
const ANY_POLICY: &[u8] = &[6, 4, 0x55, 29, 32, 0];
const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];

fn constrain(draft: &mut Draft, list: u8, kind: u8, base: &[u8]) {
    let subtree = sequence(&[&der(0x80 | kind, &[base])]);
    draft.set(30, true, sequence(&[&der(list, &[&subtree])]));
}

fn constrain_directory(draft: &mut Draft, is_critical: bool) {
    let subtree = sequence(&[&der(0xa4, &[&name("other")])]);
    draft.set(30, is_critical, sequence(&[&der(EXCLUDED, &[&subtree])]));
}

fn limit_path(draft: &mut Draft, length: u8) {
    draft.set(BASIC, true, sequence(&[TRUE, &[2, 1, length]]));
}

/// 1 is for servers, and 2 for clients.
fn limit_usage(draft: &mut Draft, usage: u8) {
    let usages = sequence(&[&[6, 8, 0x2b, 6, 1, 5, 5, 7, 3, usage]]);
    draft.set(EXTENDED_USAGE, false, usages);
}

fn with_policy(draft: &mut Draft) {
    draft.set(32, true, sequence(&[&sequence(&[POLICY])]));
}

fn require_policy(draft: &mut Draft, is_critical: bool) {
    draft.set(36, is_critical, sequence(&[&[0x80, 1, 0]]));
}

fn map_policy(draft: &mut Draft, from: &[u8]) {
    draft.set(32, false, sequence(&[&sequence(&[POLICY])]));
    draft.set(33, false, sequence(&[&sequence(&[from, POLICY])]));
}

#[rustfmt::skip]
pub const CONSTRAINTS: &[Variation] = &[
    vary("permits the domain", CAS, &[], |ca| constrain(ca, PERMITTED, 2, b"example.org")),
    vary("permits subdomains", CAS, &[], |ca| constrain(ca, PERMITTED, 2, b".example.org")),
    vary("permits another domain", CAS, &[], |ca| constrain(ca, PERMITTED, 2, b"example.com")),
    vary("excludes the name", CAS, &[], |ca| constrain(ca, EXCLUDED, 2, b"app.example.org")),
    vary("permits 10/8", CAS, &[], |ca| constrain(ca, PERMITTED, 7, &[10, 0, 0, 0, 255, 0, 0, 0])),
    vary("excludes 10/8", CAS, &[], |ca| constrain(ca, EXCLUDED, 7, &[10, 0, 0, 0, 255, 0, 0, 0])),
    vary("permits mail", CAS, &[CONSTRAINT], |ca| constrain(ca, PERMITTED, 1, b"example.org")),
    vary("permits URIs", CAS, &[CONSTRAINT], |ca| constrain(ca, PERMITTED, 6, b"example.org")),
    vary("excludes a directory", CAS, &[CONSTRAINT], |ca| constrain_directory(ca, false)),
    vary("excludes a directory critically", CAS, &[CONSTRAINT], |ca| constrain_directory(ca, true)),
    vary("excludes another name", CAS, &[CONSTRAINT], |ca| constrain(ca, EXCLUDED, 0x20, &OTHER_NAME[2..])),
];

#[rustfmt::skip]
pub const NAMES: &[Variation] = &[
    vary("no name", LEAF, &[], |leaf| leaf.remove(ALTERNATIVE_NAMES)),
    vary("the domain", ISSUED, &[], |own| own.name(2, b"example.org")),
    vary("a wildcard", LEAF, &[CONSTRAINT], |leaf| leaf.name(2, b"*.example.org")),
    vary("an IPv4 address", LEAF, &[], |leaf| leaf.name(7, &[10, 0, 0, 1])),
    vary("an IPv6 address", LEAF, &[], |leaf| leaf.name(7, &[0x20; 16])),
    vary("a mail address", LEAF, &[], |leaf| leaf.name(1, b"app@example.org")),
    vary("a URI", LEAF, &[], |leaf| leaf.name(6, b"spiffe://example.org/app")),
    vary("a URN", LEAF, &[], |leaf| leaf.name(6, b"urn:example:app")),
    vary("version 1", LEAF, &[OLD_LEAF, STRICT], |leaf| leaf.marks.push(Mark::Version1)),
];

#[rustfmt::skip]
pub const PATHS: &[Variation] = &[
    vary("pathlen:0", CAS, &[], |ca| limit_path(ca, 0)),
    vary("pathlen:1", CAS, &[], |ca| limit_path(ca, 1)),
    vary("for servers", ALL, &[], |own| limit_usage(own, 1)),
    vary("no keyCertSign", CAS, &[], |ca| ca.set(KEY_USAGE, true, vec![3, 2, 7, 0x80])),
    vary("CA:TRUE", LEAF, &[STRICT], |leaf| leaf.set(BASIC, true, sequence(&[TRUE]))),
    vary("trusted", ISSUED, &[ABOVE], |own| own.marks.push(Mark::Trusted)),
    vary("named like its issuer", MIDDLE, &[RENEWED], |ca| ca.marks.push(Mark::NamedLikeIssuer)),
];

#[rustfmt::skip]
pub const LEAVES: &[Variation] = &[
    vary("for signatures", LEAF, &[], |leaf| leaf.set(KEY_USAGE, true, vec![3, 2, 7, 0x80])),
    vary("for key agreement", LEAF, &[], |leaf| leaf.set(KEY_USAGE, true, vec![3, 2, 3, 0x08])),
    vary("for encryption", LEAF, &[], |leaf| leaf.set(KEY_USAGE, true, vec![3, 2, 5, 0x20])),
    vary("nsCertType=client", LEAF, &[], |leaf| netscape_type(leaf, [7, 0x80])),
    vary("nsCertType=server", LEAF, &[], |leaf| netscape_type(leaf, [6, 0x40])),
    vary("only another name", LEAF, &[ODD], |leaf| leaf.set(ALTERNATIVE_NAMES, true, sequence(&[OTHER_NAME]))),
];

fn netscape_type(draft: &mut Draft, bits: [u8; 2]) {
    draft.extensions.retain(|(oid, ..)| oid != NETSCAPE_TYPE);
    (draft.extensions).push((NETSCAPE_TYPE.to_vec(), false, der(3, &[&bits])));
}

#[rustfmt::skip]
pub const OTHERS: &[Variation] = &[
    vary("for clients", ALL, &[], |own| limit_usage(own, 2)),
    vary("for any usage", ALL, &[ANY], |own| own.set(EXTENDED_USAGE, false, sequence(&[&[6, 4, 0x55, 29, 37, 0]]))),
    vary("expired", ALL, &[], |own| own.years = [2000, 2001]),
    vary("not valid yet", ALL, &[], |own| own.years = [3999, 4000]),
    vary("CA:FALSE", ALL, &[], |own| own.set(BASIC, true, sequence(&[]))),
    vary("no basic constraints", CAS, &[], |ca| ca.remove(BASIC)),
    vary("CA:TRUE, not critical", CAS, &[STRICT], |ca| ca.set(BASIC, false, sequence(&[TRUE]))),
    vary("no key usage", CAS, &[STRICT], |ca| ca.remove(KEY_USAGE)),
    vary("no key identifier", CAS, &[STRICT], |ca| ca.remove(SUBJECT_KEY)),
    vary("no issuer's key identifier", ISSUED, &[STRICT], |own| own.remove(AUTHORITY_KEY)),
    vary("version 1", ROOT, &[STRICT], |root| root.marks.push(Mark::Version1)),
    vary("version 1", MIDDLE, &[OLD_CA, STRICT], |ca| ca.marks.push(Mark::Version1)),
    vary("version 1 and trusted", MIDDLE, &[OLD_CA, STRICT], |ca| ca.marks.extend([Mark::Version1, Mark::Trusted])),
    vary("an unknown extension", ALL, &[], |own| own.set(99, false, vec![5, 0])),
    vary("an unknown critical extension", ALL, &[], |own| own.set(99, true, vec![5, 0])),
    vary("critical policies", &[Place::Root, Place::Leaf], &[], with_policy),
    vary("critical policies", MIDDLE, &[POLICIES], with_policy),
    vary("inhibitAnyPolicy", ROOT, &[], |root| root.set(54, true, vec![2, 1, 0])),
    vary("inhibitAnyPolicy", ISSUED, &[POLICIES], |own| own.set(54, true, vec![2, 1, 0])),
    vary("requires a policy", ROOT, &[], |root| require_policy(root, true)),
    vary("requires a policy critically", ISSUED, &[POLICIES], |own| require_policy(own, true)),
    vary("requires a policy", ISSUED, &[POLICIES], |own| require_policy(own, false)),
    vary("maps a policy", ROOT, &[], |root| map_policy(root, POLICY)),
    vary("maps a policy", MIDDLE, &[POLICIES], |ca| map_policy(ca, POLICY)),
    vary("maps any policy", MIDDLE, &[POLICIES], |ca| map_policy(ca, ANY_POLICY)),
    vary("not trusted", ROOT, &[], |root| root.marks.retain(|mark| *mark != Mark::Trusted)),
    vary("sent", ROOT, &[], |root| root.marks.retain(|mark| *mark != Mark::Absent)),
    vary("not sent", MIDDLE, &[], |ca| ca.marks.push(Mark::Absent)),
    vary("signed with another key", ISSUED, &[], |own| own.marks.push(Mark::Forged)),
    vary("a negative serial", ISSUED, &[], |own| own.marks.extend([Mark::NegativeSerial, Mark::Malformed])),
    vary("a repeated extension", ISSUED, &[ODD], |own| {
        own.extensions.extend(vec![(vec![0x2a, 3], false, vec![5, 0]); 2]);
        own.marks.push(Mark::Malformed);
    }),
];

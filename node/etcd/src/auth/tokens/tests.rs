use rcgen::{CertificateParams, KeyPair};

use super::*;
use crate::auth::options::token_kind;
use crate::auth::tests::{add_user, change, setup};
use crate::auth::{Access, Permission};
use crate::pb::commandpb::auth_change::Change;
use crate::pb::commandpb::{Disable, SetPassword};

const INVALID: Result<Caller, AuthError> = Err(AuthError::InvalidToken);

fn at(seconds: u64) -> Duration {
    Duration::from_secs(1_000_000 + seconds)
}

fn store() -> AuthStore {
    let mut store = AuthStore::default();
    change(&mut store, setup());
    store
}

fn node(kind: &TokenKind) -> Tokens {
    Tokens::new(
        kind.clone(),
        Duration::from_secs(10),
        1,
        SiteSecrets::default(),
    )
}

fn new_password() -> Change {
    Change::SetPassword(SetPassword {
        name: "a".to_owned(),
        password_hash: "new".into(),
    })
}

/// Parses `--auth-token jwt,…` with key files of the given contents.
fn jwt(method: &str, keys: &[(&str, &str)]) -> Result<TokenKind, String> {
    let dir = tempfile::tempdir().unwrap();
    let mut options = vec![format!("jwt,ttl=10s,sign-method={method}")];
    for (name, contents) in keys {
        let path = dir.path().join(name);
        std::fs::write(&path, contents).unwrap();
        options.push(format!("{name}={}", path.display()));
    }
    token_kind(&options.join(","))
}

#[test]
fn a_simple_token_is_valid_on_every_node_of_its_cluster_and_use_extends_it() {
    let store = store();
    let kind = TokenKind::Simple;
    let token = node(&kind).issue(&store, "a", at(0)).unwrap();
    let other = node(&kind);
    let token = token.as_bytes();
    for now in [9, 18, 27] {
        let caller = other.identify(&store, token, at(now));
        assert_eq!(caller, Ok(Caller::named("a")));
    }
    assert_eq!(other.identify(&store, token, at(37)), INVALID);
    assert_eq!(node(&kind).identify(&store, token, at(10)), INVALID);
    let restored = Tokens::new(kind, Duration::from_secs(10), 2, SiteSecrets::default());
    assert_eq!(restored.identify(&store, token, at(0)), INVALID);
}

#[test]
fn a_simple_token_ends_with_its_password_its_user_or_auth() {
    let restart = vec![Change::Disable(Disable {}), Change::Enable("other".into())];
    let delete = vec![Change::DeleteUser("a".to_owned())];
    for changes in [vec![new_password()], delete, restart] {
        let mut store = store();
        let tokens = node(&TokenKind::Simple);
        let token = tokens.issue(&store, "a", at(0)).unwrap();
        change(&mut store, [add_user("unrelated")]);
        assert!(tokens.identify(&store, token.as_bytes(), at(0)).is_ok());
        change(&mut store, changes);
        assert_eq!(tokens.identify(&store, token.as_bytes(), at(0)), INVALID);
    }
}

#[test]
fn altered_tokens_are_invalid() {
    let store = store();
    for kind in [
        TokenKind::Simple,
        jwt("HS256", &[("priv-key", "s")]).unwrap(),
    ] {
        let tokens = node(&kind);
        let token = tokens.issue(&store, "a", at(0)).unwrap().into_bytes();
        for position in 0..token.len() {
            assert_eq!(tokens.identify(&store, &token[..position], at(0)), INVALID);
            let mut altered = token.clone();
            altered[position] ^= 1;
            assert_eq!(tokens.identify(&store, &altered, at(0)), INVALID);
        }
    }
}

#[test]
fn remembered_tokens_are_bounded() {
    let store = store();
    let tokens = node(&TokenKind::Simple);
    for _ in 0..=TOKENS_REMEMBERED_MAX {
        let token = tokens.issue(&store, "a", at(0)).unwrap();
        tokens.identify(&store, token.as_bytes(), at(0)).unwrap();
    }
    assert!(tokens.sessions.lock().len() <= TOKENS_REMEMBERED_MAX);
}

#[test]
fn a_jwt_is_verified_with_a_public_key_a_certificate_or_the_private_key() {
    let store = store();
    for (method, algorithm) in [
        ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256),
        ("ES384", &rcgen::PKCS_ECDSA_P384_SHA384),
        ("EdDSA", &rcgen::PKCS_ED25519),
    ] {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let private = key.serialize_pem();
        let issuer = node(&jwt(method, &[("priv-key", &private)]).unwrap());
        let token = issuer.issue(&store, "a", at(0)).unwrap();
        let certificate = CertificateParams::default().self_signed(&key).unwrap();
        for public in [key.public_key_pem(), certificate.pem()] {
            let verifier = node(&jwt(method, &[("pub-key", &public)]).unwrap());
            let caller = verifier.identify(&store, token.as_bytes(), at(9));
            assert_eq!(caller.unwrap().token_revision, Some(store.revision));
            assert_eq!(verifier.identify(&store, token.as_bytes(), at(10)), INVALID);
            let refused = verifier.issue(&store, "a", at(0));
            assert_eq!(refused, Err(AuthError::VerifyOnly));
        }
        let other = KeyPair::generate_for(algorithm).unwrap().public_key_pem();
        let mismatch = jwt(method, &[("priv-key", &private), ("pub-key", &other)]);
        assert_eq!(mismatch.unwrap_err(), "pub-key and priv-key do not match");
    }
}

#[test]
fn a_jwt_is_old_after_any_change_and_invalid_after_a_new_password() {
    let mut store = store();
    let tokens = node(&jwt("HS512", &[("priv-key", "s")]).unwrap());
    let token = tokens.issue(&store, "a", at(0)).unwrap();
    change(&mut store, [add_user("unrelated")]);
    let caller = tokens.identify(&store, token.as_bytes(), at(0)).unwrap();
    let access = Access {
        store: &store,
        caller: Some(&caller),
    };
    let read = access.range(Permission::Read, b"a/1", b"");
    assert_eq!(read, Err(AuthError::OldRevision));
    change(&mut store, [new_password()]);
    assert_eq!(tokens.identify(&store, token.as_bytes(), at(0)), INVALID);
}

#[test]
fn bad_token_options_name_the_cause() {
    for (flag, cause) in [
        ("other", "must be simple, or jwt"),
        ("jwt", "sign-method must be"),
        ("jwt,sign-method=none", "sign-method must be"),
        ("jwt,sign-method=RS256", "pub-key or priv-key is required"),
        ("jwt,sign-method=RS256,ttl=soon", "ttl must be"),
        ("jwt,sign-method=RS256,pub-key=/missing", "pub-key /missing"),
        ("jwt,ttl=1s,ttl=2s", "ttl is given twice"),
        ("jwt,key", "\"key\" must be"),
    ] {
        let error = token_kind(flag).unwrap_err();
        assert!(error.contains(cause), "{flag}: {error}");
    }
}

#[test]
fn the_replicated_key_alone_signs_no_token_for_a_site() {
    let store = store();
    let site = |secrets: &str| {
        let tokens = node(&TokenKind::Simple);
        tokens.site_secrets.set(secrets);
        tokens
    };
    let home = site("home");
    let a = Ok(Caller::named("a"));
    let token_of = |issuer: &Tokens| issuer.issue(&store, "a", at(0)).unwrap().into_bytes();
    for outsider in [site("other"), site("")] {
        assert_eq!(home.identify(&store, &token_of(&outsider), at(1)), INVALID);
    }
    let token = token_of(&home);
    // A node without the secret stands for an earlier release.
    for peer in [&home, &site("next home"), &site("")] {
        assert_eq!(peer.identify(&store, &token, at(1)), a);
    }
    home.site_secrets.set("next");
    assert_eq!(home.identify(&store, &token, at(2)), INVALID);
}

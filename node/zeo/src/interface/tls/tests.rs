use super::*;

#[test]
fn unusable_files_are_named_with_their_flag() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).expect("write the file");
        dir.path().join(name)
    };
    let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed([]).unwrap());
    let certificate = file("certificate", &own.cert.pem());
    let both = file("both", &(own.signing_key.serialize_pem() + &own.cert.pem()));
    server_config(&both, None, &certificate).expect("one file may hold certificate and key");

    let wrong = file("wrong", &other.signing_key.serialize_pem());
    let encrypted = file(
        "locked",
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
    );
    let missing = dir.path().join("missing");
    for (key, ca, flag, cause) in [
        (&wrong, &certificate, "--zeo-tls-cert", "with the key"),
        (&encrypted, &certificate, "--zeo-tls-key", "encrypted"),
        (&missing, &certificate, "--zeo-tls-key", "No such file"),
        (&both, &wrong, "--zeo-tls-ca", "no PEM certificate"),
    ] {
        let error = server_config(&certificate, Some(key), ca).expect_err(cause);
        let error = error.to_string();
        assert!(error.starts_with(flag) && error.contains(cause), "{error}");
    }
}

#[test]
fn no_session_is_kept_for_resumption() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let own = rcgen::generate_simple_self_signed([]).unwrap();
    let path = dir.path().join("both");
    std::fs::write(&path, own.signing_key.serialize_pem() + &own.cert.pem()).unwrap();
    let config = server_config(&path, None, &path).unwrap().usual;
    assert!(!config.session_storage.can_cache());
    assert!(!config.ticketer.enabled());
}

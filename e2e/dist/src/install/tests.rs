use super::*;

#[test]
fn pods_select_the_architecture_of_their_image() {
    for hosts in ["arm64 amd64 arm64", "amd64", ""] {
        assert_eq!(
            selectors(hosts, "amd64", "amd64").unwrap(),
            [
                r"--set-string=nodeSelector.kubernetes\.io/arch=amd64",
                "--set-string=nodeImage.architecture=amd64",
            ]
        );
    }
    let error = selectors("amd64 amd64", "amd64", "arm64").unwrap_err();
    assert!(error.to_string().contains("standby-node is for arm64"));
}

#[test]
fn a_failed_push_gets_only_the_advice_for_its_cause() {
    let advice = [
        "--insecure-registry",
        "skopeo login",
        "r.example/a/standby-operator and r.example/a/standby-node",
    ];
    for (error, expected) in [
        (
            "http: server gave HTTP response to HTTPS client",
            [true, false, false],
        ),
        (
            "x509: certificate signed by unknown authority",
            [true, false, false],
        ),
        (
            "name unknown: The repository with name 'a/standby-operator' does not exist",
            [false, false, true],
        ),
        (
            "denied: requested access to the resource is denied",
            [false, true, true],
        ),
        ("connect: connection refused", [false; 3]),
    ] {
        let message = push_failure(error, "r.example/a");
        assert!(message.starts_with(error));
        assert_eq!(
            advice.map(|advice| message.contains(advice)),
            expected,
            "{message}"
        );
    }
}

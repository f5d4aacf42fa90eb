use super::*;

fn peer(name: &str, is_node: bool) -> Peer {
    Peer::from(ClientIdentity {
        common_name: Some(name.to_owned()),
        is_node,
        credential: (name == "shop").then(Credential::default),
    })
}

fn claiming_root() -> Request<()> {
    let request = Request::builder().header(FORWARDED_NAME, STANDARD.encode("root"));
    request.body(()).unwrap()
}

fn name(request: &Request<()>) -> Option<&str> {
    request.extensions().get::<Peer>()?.common_name()
}

/// The request as the new primary sees it.
fn forwarded(mut request: Request<()>) -> Request<()> {
    Peer::forward(&mut request);
    request.extensions_mut().clear();
    peer("db-1", true).attach(&mut request);
    request
}

#[test]
fn client_keeps_its_name_when_forwarded_and_cannot_claim_another() {
    let mut request = claiming_root();
    peer("zoë", false).attach(&mut request);
    assert_eq!(name(&request), Some("zoë"));
    assert_eq!(name(&forwarded(request)), Some("zoë"));
}

#[test]
fn declared_user_is_still_one_when_forwarded() {
    for (name, is_declared) in [("shop", true), ("zoë", false)] {
        let mut request = Request::new(());
        peer(name, false).attach(&mut request);
        let peer = forwarded(request).extensions_mut().remove::<Peer>();
        assert_eq!(peer.unwrap().is_declared(), is_declared);
    }
}

#[test]
fn client_without_a_certificate_has_no_name_when_forwarded() {
    assert_eq!(name(&forwarded(claiming_root())), None);
}

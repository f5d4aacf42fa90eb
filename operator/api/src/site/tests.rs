use standby_core::{ClusterId, Epoch, Index, Loss, Position};

use super::*;

fn token() -> Token {
    Token {
        cluster_id: ClusterId("c0ffee".into()),
        site: "b".into(),
        epoch: Epoch(8),
        last: Position::new(Epoch(7), Index(1_234)),
        loss: None,
    }
}

#[test]
fn a_token_round_trips() {
    let loss = Some(Loss {
        epoch: Epoch(5),
        total: 1 << 36,
    });
    for token in [token(), Token { loss, ..token() }] {
        assert_eq!(format!(" {token}\n").parse(), Ok(token));
    }
}

/// Sites may run different releases.
#[test]
fn the_form_of_a_token_is_stable() {
    assert_eq!(token().to_string(), "v1:c0ffee:b:8:7:1234:0:0:e37e5ac8");
}

#[test]
fn an_altered_or_truncated_token_is_rejected() {
    let text = token().to_string();
    let altered = text.replace("1234", "1233");
    assert_eq!(altered.parse::<Token>(), Err(TokenError::Checksum));
    for end in 0..text.len() {
        assert!(text[..end].parse::<Token>().is_err(), "{}", &text[..end]);
    }
}

#[test]
fn endpoints_need_a_host_and_a_port() {
    for valid in ["feed.example.org:2383", "10.0.0.1:1", "[fd00::1]:65535"] {
        assert!(is_endpoint(valid), "{valid}");
    }
    let invalid = [
        "",
        "a",
        ":1",
        "a:",
        "a:0",
        "a:+1",
        "a:65536",
        "::1:80",
        "tcp://a:1",
        "[a]:1",
    ];
    for invalid in invalid {
        assert!(!is_endpoint(invalid), "{invalid}");
    }
}

#[test]
fn site_names_are_short_dns_labels() {
    for valid in ["b", "eu-west-1", "abcdefghijklmno"] {
        assert!(is_site_name(valid), "{valid}");
    }
    for invalid in ["", "1a", "a-", "A", "a.b", "a:b", "abcdefghijklmnop"] {
        assert!(!is_site_name(invalid), "{invalid}");
    }
}

use super::*;

#[test]
fn text_is_the_same_in_each_encoding_that_editors_write() {
    for file in [
        &b"\xc3\xa4\r\n"[..],
        b"\xef\xbb\xbf\xc3\xa4\r\n",
        b"\xff\xfe\xe4\0\r\0\n\0",
        b"\xfe\xff\0\xe4\0\r\0\n",
    ] {
        assert_eq!(text(file).unwrap(), "ä\r\n");
        assert_eq!(text_or_binary(file), "ä\r\n".as_bytes());
        assert_eq!(password(file).unwrap(), "ä");
    }
    for binary in [&b"\xe4"[..], b"\xff\xfea"] {
        assert!(text(binary).unwrap_err().contains("UTF-8"));
        assert_eq!(text_or_binary(binary), binary);
    }
}

#[test]
fn a_password_ends_in_a_space_only_without_a_line_end() {
    for (file, expected) in [(" a \n", " a"), ("a\r\n  ", "a"), ("a ", "a ")] {
        assert_eq!(password(file.as_bytes()).unwrap(), expected);
    }
}

#[test]
fn a_duration_needs_a_unit_of_fixed_length() {
    for (text, milliseconds) in [
        ("0s", 0),
        ("250ms", 250),
        ("1.5h", 5_400_000),
        (" 10m0s ", 600_000),
        ("30d", 2_592_000_000),
        ("1d12h", 129_600_000),
        ("3162240000s", 3_162_240_000_000),
    ] {
        assert_eq!(duration(text), Ok(Duration::from_millis(milliseconds)));
    }
    for text in ["", "0", "30", "-5s", "1mo", "1y", "soon"] {
        assert!(duration(text).expect_err(text).contains("such as"));
    }
}

#[test]
fn a_time_has_a_zone_or_is_relative() {
    let now = "2027-01-08T17:09:50Z".parse().unwrap();
    for text in [
        "2027-01-08T16:59:50Z",
        "2027-01-08T17:59:50+01:00",
        "2027-01-08 16:59:50Z",
        "2027-01-08 16:59:50 UTC",
        "2027-01-08 17:59:50 +0100",
        "2027-01-08 11:59:50.000 -05:00",
        "10m",
        "10 minutes ago",
    ] {
        let time = time(text, now).expect(text);
        assert_eq!(time.to_string(), "2027-01-08T16:59:50Z", "{text}");
    }
    for text in [
        "2027-01-08 16:59:50",
        "2027-01-08 16:59:50 CET",
        "2027-01-08",
        "16:59:50",
        "+10m",
        "10",
    ] {
        assert!(time(text, now).expect_err(text).contains("such as"));
    }
}

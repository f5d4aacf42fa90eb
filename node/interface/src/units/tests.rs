use super::*;

#[test]
fn sizes_parse_as_users_type_them() {
    for (text, bytes) in [
        ("2Gi", 2 << 30),
        ("2 GiB", 2 << 30),
        ("1.5gi", 3 << 29),
        ("512M", 512_000_000),
        ("1.5GB", 1_500_000_000),
        ("1073741824", 1 << 30),
        ("1e+08", 100_000_000),
        ("2.147483648e+09", 2 << 30),
        ("100_000_000", 100_000_000),
        ("100000000.0", 100_000_000),
    ] {
        assert_eq!(parse_size(text), Ok(bytes), "{text}");
    }
    let invalid = [
        "",
        "Gi",
        "-1Gi",
        "2 gigs",
        "1.2.3G",
        "99999999999Ti",
        "0.5",
        "1e99",
    ];
    for text in invalid {
        let error = parse_size(text).expect_err(text);
        assert!(error.contains("such as"), "{text}: {error}");
    }
}

#[test]
fn durations_take_units_or_plain_milliseconds() {
    for (text, milliseconds) in [
        ("0", 0),
        ("250", 250),
        ("3.6e+06", 3_600_000),
        ("250ms", 250),
        ("30s", 30_000),
        ("1h30m", 5_400_000),
    ] {
        assert_eq!(parse_milliseconds(text), Ok(milliseconds), "{text}");
    }
    for text in ["", "-1", "-5s", "0.5", "1us", "soon"] {
        assert!(parse_milliseconds(text).is_err(), "{text}");
    }
}

use super::*;

#[test]
fn parses_every_quantity_notation() {
    for (text, bytes) in [
        ("1Gi", 1 << 30),
        ("1.5Gi", 3 << 29),
        ("128974848", 128_974_848),
        ("129e6", 129_000_000),
        ("129M", 129_000_000),
        ("128974848000m", 128_974_848),
        ("1m", 1),
        (".5k", 500),
    ] {
        assert_eq!(whole(&Quantity(text.into())), Some(bytes), "{text}");
    }
}

#[test]
fn rejects_malformed_quantities() {
    for text in [
        "",
        "ten",
        "1GB",
        "-1Gi",
        "1.2.3",
        "Gi",
        ".",
        "1e99",
        "99999999999Ei",
    ] {
        assert_eq!(whole(&Quantity(text.into())), None, "{text}");
    }
}

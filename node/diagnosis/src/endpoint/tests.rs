use super::*;

#[test]
fn a_query_survives_its_encoding() {
    let query = Query {
        grouping: Grouping {
            prefix: b"/a&b=%+ \xff\0".to_vec(),
            depth: 3,
        },
        rows: 7,
        duration: Duration::from_millis(1_500),
    };
    assert_eq!(Query::parse(&query.encode()), Ok(query));
    assert_eq!(Query::parse(""), Ok(Query::default()));
}

#[test]
fn an_invalid_parameter_is_named() {
    let long = format!("prefix={}", "a".repeat(257));
    for (text, error) in [
        ("depth=0", "depth must be from 1 to 64, was \"0\""),
        ("limit=1001", "limit must be from 1 to 1000, was \"1001\""),
        ("millis", "millis must be from 1 to 600000, was \"\""),
        ("prefix=%f", "prefix has a % without two hexadecimal digits"),
        (&long, "prefix must have at most 256 bytes, but has 257"),
        ("deep=1", "unknown parameter \"deep\""),
    ] {
        let found = Query::parse(text).unwrap_err();
        assert!(found.starts_with(error), "{found}");
    }
}

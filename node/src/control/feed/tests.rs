use super::*;

#[test]
fn an_overlong_list_and_an_unknown_kind_of_source_are_refused() {
    let refusal = |sources| {
        let config = v1::FeedConfig {
            sources,
            ..v1::FeedConfig::default()
        };
        settings(&config).err().map(|error| error.to_string())
    };
    let source = v1::FeedSource::default();
    assert_eq!(refusal(vec![source.clone(); FEED_LIST_MAX]), None);
    let too_long = refusal(vec![source.clone(); FEED_LIST_MAX + 1]);
    assert!(too_long.unwrap().contains("feed.sources has 33 items"));
    let unknown = refusal(vec![v1::FeedSource { kind: 9, ..source }]);
    assert!(unknown.unwrap().contains("kind 9"));
}

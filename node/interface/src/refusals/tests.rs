use super::*;

#[test]
fn the_troubleshooting_page_explains_every_limit() {
    let page = include_str!("../../../../docs/troubleshooting.md");
    for (index, limit) in Limit::ALL.into_iter().enumerate() {
        assert_eq!(limit as usize, index);
        assert!(page.contains(&format!("`{}`", limit.label())), "{limit:?}");
    }
}

use std::collections::HashMap;

use regex_lite::Regex;

use super::*;

fn sources() -> Vec<String> {
    let entries = walkdir::WalkDir::new(repository().join("e2e/tests")).into_iter();
    entries
        .map(|entry| entry.unwrap().into_path())
        .filter(|path| path.extension().is_some_and(|end| end == "rs"))
        .map(|path| std::fs::read_to_string(path).unwrap())
        .collect()
}

/// Most tests that read the manual run only in the long tiers, where a renamed heading would be
/// noticed late. A heading that a test holds in a variable is not checked.
#[test]
fn every_heading_that_a_test_reads_exists() {
    let argument = r#"("[^"]+"|[A-Z_]+\b)"#;
    let on_page = Regex::new(&format!(
        r"\b(?:examples?|command)\(\s*{argument},\s*{argument}"
    ));
    let of_client = Regex::new(&format!(
        r"\b(?:client_example|Example::prepare)\(\s*{argument}"
    ));
    let (on_page, of_client) = (on_page.unwrap(), of_client.unwrap());
    let constant = Regex::new(r#"(?m)^(pub )?const ([A-Z_]+): &str =\s+"([^"]+)";"#).unwrap();

    let sources = sources();
    let public: Vec<_> = sources
        .iter()
        .flat_map(|source| constant.captures_iter(source))
        .filter(|found| found.get(1).is_some())
        .collect();
    let mut checked = 0;
    for source in &sources {
        let own: Vec<_> = constant.captures_iter(source).collect();
        let constants: HashMap<&str, &str> = (public.iter().chain(&own))
            .map(|found| (&found[2], &found[3]))
            .collect();
        let value = |text: &str| {
            let value = constants.get(text).copied().unwrap_or(text);
            value.trim_matches('"').to_owned()
        };
        let clients = of_client
            .captures_iter(source)
            .map(|call| ("clients.md".to_owned(), value(&call[1])));
        let others = on_page
            .captures_iter(source)
            .map(|call| (value(&call[1]), value(&call[2])));
        for (page, heading) in clients.chain(others) {
            // Other functions are named `command` too.
            if Path::new(&page).extension().is_some_and(|end| end == "md") {
                section(&page, &heading).unwrap();
                checked += 1;
            }
        }
    }
    assert!(checked > 30, "only {checked} calls were found");
}

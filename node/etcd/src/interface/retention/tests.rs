use super::*;

fn parsed(mode: Option<CompactionMode>, text: &str) -> Result<Option<Retention>, String> {
    let options = CompactionOptions {
        auto_compaction_mode: mode,
        auto_compaction_retention: Some(text.to_owned()),
    };
    options.retention()
}

#[test]
fn the_retention_has_etcds_meaning() {
    let revision = Some(CompactionMode::Revision);
    for (mode, text, expected) in [
        (None, "2", Retention::Milliseconds(7_200_000)),
        (None, "1h30m", Retention::Milliseconds(5_400_000)),
        (None, "0", Retention::All),
        (None, "0s", Retention::All),
        (revision, "1000", Retention::Revisions(1_000)),
        (revision, "0", Retention::All),
    ] {
        assert_eq!(parsed(mode, text), Ok(Some(expected)), "{text}");
    }
    assert_eq!(CompactionOptions::default().retention(), Ok(None));
}

#[test]
fn an_invalid_retention_names_the_flag_and_the_unit() {
    for text in ["soon", "-1", "10ms", "18446744073709551615"] {
        let error = parsed(None, text).unwrap_err();
        assert!(
            error.starts_with("--auto-compaction-retention is"),
            "{error}"
        );
        assert!(error.contains("hours"), "{error}");
    }
    let error = parsed(Some(CompactionMode::Revision), "1h").unwrap_err();
    assert!(error.contains("number of revisions"), "{error}");
}

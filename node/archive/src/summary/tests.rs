use standby_core::lineage::{End, Jump, Origin, SURVEYED_MAX};
use standby_core::{Epoch, Index};

use super::*;

/// An archive whose numbers and ID are as long as they can be, and whose texts repeat `text`.
fn largest(number: usize, text: &str, keys: usize) -> ArchiveSummary {
    let epoch = Epoch(u64::MAX);
    let mut summary = ArchiveSummary {
        id: format!("{number:064}"),
        end: End {
            history: epoch,
            index: Index(u64::MAX),
            tip: u64::MAX,
        },
        last_epoch: epoch,
        highest_revision: u64::MAX,
        last_write_ms: Some(u64::MAX),
        was_restored: true,
        origin: Some(Origin {
            bootstraps: (0..keys).map(|key| format!("{key:016}")).collect(),
            source: Some(text.repeat(FINGERPRINT_BYTES_MAX)),
            jump: Some(Jump {
                epoch,
                entries: u64::MAX,
            }),
            is_demoted: true,
            is_hibernated: true,
            ..Origin::default()
        }),
        is_superseded: true,
        problem: Some(text.repeat(1_000)),
        ..ArchiveSummary::default()
    };
    sanitize(&mut summary);
    summary
}

#[test]
fn the_largest_survey_fits_a_termination_message() {
    for text in ["x", "\"", "\u{10ffff}"] {
        let archives = (0..=SURVEYED_MAX).map(|number| largest(number, text, 1_000));
        let survey = fit(Survey {
            archives: archives.collect(),
            omitted: usize::MAX,
        });
        assert!(json_bytes(&survey) <= SURVEY_BYTES_MAX, "{survey:?}");
        assert_eq!(survey.archives.len(), SURVEYED_MAX + 1);
    }
}

#[test]
fn a_survey_loses_only_what_does_not_fit_and_the_oldest_keys_first() {
    let survey = |keys| Survey::new(vec![largest(0, "x", keys)], None);
    assert_eq!(fit(survey(20)), survey(20));
    let origin = fit(survey(1_000)).archives.remove(0).origin.unwrap();
    assert!(origin.bootstraps.len() > 100);
    assert_eq!(origin.bootstraps.last().unwrap(), "0000000000000999");
}

#[test]
fn an_id_that_is_unsafe_in_a_command_is_not_reported() {
    for id in ["$(odd)", "a b", &"x".repeat(65)] {
        let mut summary = ArchiveSummary {
            id: id.to_owned(),
            ..ArchiveSummary::default()
        };
        sanitize(&mut summary);
        assert!(is_cluster_id(&summary.id) && summary.problem.is_some());
    }
}

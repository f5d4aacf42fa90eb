use super::*;

fn after(spent: u64, last: u64) -> Progress {
    Progress {
        spent: Duration::from_secs(spent),
        last: Duration::from_secs(last),
        ..Progress::default()
    }
}

#[test]
fn the_next_batch_is_of_the_generator_with_the_least_time_that_can_finish() {
    let failed = Progress {
        has_failed: true,
        ..Progress::default()
    };
    let progress = [failed, after(90, 5), after(60, 60)];
    let chosen = [100, 30, 5].map(|left| next(&progress, Duration::from_secs(left)));
    assert_eq!(chosen, [Some(2), Some(1), None]);
    assert_eq!(next(&[Progress::default()], Duration::ZERO), None);
}

/// All source text below `directory`.
fn sources(directory: &Path) -> String {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten();
    let text = paths.map(|entry| match entry.path() {
        path if path.is_dir() => sources(&path),
        path => fs::read_to_string(path).unwrap_or_default(),
    });
    text.collect()
}

/// A test that ignored a renamed variable would run its usual seeds again, and pass.
#[test]
fn every_generator_has_its_test_and_reads_its_variables() {
    for generator in GENERATORS {
        let main = cargo::root().join(generator.binary);
        assert!(main.exists(), "{}", generator.binary);
        let text = sources(main.parent().unwrap());
        assert!(
            text.contains(generator.test.rsplit("::").next().unwrap()),
            "{}",
            generator.name
        );
        for (name, _) in generator.variables(0) {
            assert!(text.contains(&format!("\"{name}\"")), "{name}");
        }
    }
}

use super::{parse_output_path, percentile};

#[test]
fn an_output_file_in_a_missing_directory_is_rejected() {
    let here = std::env::current_dir().unwrap();
    assert_eq!(parse_output_path("new.json"), Ok(here.join("new.json")));
    let refusal = format!(
        "directory {} does not exist",
        here.join("missing").display()
    );
    assert_eq!(parse_output_path("missing/new.json"), Err(refusal));
}

#[test]
fn the_99th_percentile_of_few_values_is_the_highest() {
    let values = [3.0, 1.0, 2.0];
    assert_eq!(percentile(&values, 50), Some(2.0));
    assert_eq!(percentile(&values, 99), Some(3.0));
    assert_eq!(percentile(&[], 50), None);
}

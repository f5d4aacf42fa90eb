use super::ProcessMeter;

#[test]
fn measures_the_memory_of_this_process() {
    let process = i32::try_from(std::process::id()).expect("small");
    let usage = ProcessMeter::begin(process).and_then(|meter| meter.end(1.0));
    let usage = usage.expect("the test's own process is readable");
    assert!(usage.resident_mib > 1.0 && usage.peak_mib >= usage.resident_mib);
}

use super::*;

fn find_in(module: &str, files: &[&str]) -> Result<Option<usize>> {
    let directory = tempfile::tempdir()?;
    for file in files {
        File::create(directory.path().join(file))?;
    }
    let module = MODULES
        .iter()
        .find(|candidate| candidate.directory == module)
        .expect("a module");
    Ok(find(module, &[directory.path().to_owned()])?.map(|found| found.len()))
}

#[test]
fn a_module_is_taken_whole_or_compiled() -> Result<()> {
    assert_eq!(find_in("etcd", &["etcd", "etcdctl"])?, Some(2));
    assert_eq!(find_in("etcd", &["helm"])?, None);
    assert_eq!(find_in("coredns", &["coredns"])?, None, "not static");
    let error = find_in("kube", &["kubectl"]).expect_err("incomplete");
    assert!(
        error
            .to_string()
            .contains("has kubectl, but lacks kube-apiserver")
    );
    Ok(())
}

#[test]
fn programs_are_downloaded_by_default() -> Result<()> {
    assert_eq!(Origin::parse("".as_ref())?, Origin::Conda);
    Ok(())
}

#[test]
fn a_mistyped_directory_is_refused() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let error = Origin::parse(directory.path().as_os_str()).expect_err("empty");
    assert!(error.to_string().contains("has none"));
    File::create(directory.path().join("helm"))?;
    let expected = Origin::Directories(vec![directory.path().canonicalize()?]);
    assert_eq!(Origin::parse(directory.path().as_os_str())?, expected);
    Ok(())
}

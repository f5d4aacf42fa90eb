use std::collections::BTreeMap;
use std::io::Read;

use serde_json::Value;

use super::*;

const X86_64: u8 = 62;
const AARCH64: u8 = 183;
const PT_LOAD: u8 = 1;
const PT_INTERP: u8 = 3;

/// A 64-bit little-endian ELF file that has only one program header.
fn elf(machine: u8, segment: u8) -> Vec<u8> {
    let mut bytes = vec![0; 64 + 56];
    bytes[..7].copy_from_slice(b"\x7fELF\x02\x01\x01");
    // `e_machine`, `e_phoff`, `e_phentsize`, `e_phnum` and `p_type`.
    for (offset, value) in [(18, machine), (32, 64), (54, 56), (56, 1), (64, segment)] {
        bytes[offset] = value;
    }
    bytes
}

fn directory_of(parent: &Path, machine: u8) -> PathBuf {
    let directory = parent.join(machine.to_string());
    std::fs::create_dir(&directory).unwrap();
    for name in [OPERATOR, NODE, PLUGIN] {
        std::fs::write(directory.join(name), elf(machine, PT_LOAD)).unwrap();
    }
    directory
}

fn options(out: &Path) -> Options {
    Options {
        out: out.to_owned(),
        registry: Some("registry.example.org/team".to_owned()),
        repository: Some("https://git.example.org/team/standby".to_owned()),
        binaries: Vec::new(),
    }
}

fn unpack(archive: impl Read) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(archive).entries().unwrap() {
        let mut entry = entry.unwrap();
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).unwrap();
        files.insert(entry.path().unwrap().display().to_string(), bytes);
    }
    files
}

#[test]
fn each_architecture_gets_its_images_and_its_plugin() {
    let scratch = tempfile::tempdir().unwrap();
    let options = options(scratch.path());
    let directories = [X86_64, AARCH64].map(|machine| directory_of(scratch.path(), machine));
    let platforms = binaries::read(&directories).unwrap();

    let archives = write_images(&options, &platforms[1]).unwrap();
    assert!(archives[1].ends_with(format!("standby-node-{VERSION}-arm64.tar")));
    let image = unpack(std::fs::File::open(&archives[1]).unwrap());
    let mentions = |text: &str| {
        let mut files = image.values();
        files.any(|bytes| String::from_utf8_lossy(bytes).contains(text))
    };
    assert!(mentions(r#""architecture":"arm64""#));
    assert!(mentions(&format!("{}:{VERSION}", options.image(NODE))));

    let files = krew::write(&options, &platforms).unwrap();
    let manifest: Value = serde_yaml::from_slice(&std::fs::read(&files[2]).unwrap()).unwrap();
    for (at, (architecture, machine)) in [("amd64", X86_64), ("arm64", AARCH64)].iter().enumerate()
    {
        let platform = &manifest["spec"]["platforms"][at];
        assert_eq!(platform["selector"]["matchLabels"]["arch"], *architecture);
        assert_eq!(platform["sha256"], sha256(&files[at]).unwrap());
        let name = files[at].file_name().unwrap().display();
        let uri =
            format!("https://git.example.org/team/standby/releases/download/v{VERSION}/{name}");
        assert_eq!(platform["uri"], uri);
        let file = std::fs::File::open(&files[at]).unwrap();
        let contents = unpack(flate2::read::GzDecoder::new(file));
        assert_eq!(contents[PLUGIN], elf(*machine, PT_LOAD));
        assert!(contents.contains_key("LICENSE"));
    }
}

#[test]
fn dockers_classic_store_finds_the_image_in_an_archive() {
    let scratch = tempfile::tempdir().unwrap();
    let options = options(scratch.path());
    let platforms = binaries::read(&[directory_of(scratch.path(), X86_64)]).unwrap();
    let archives = write_images(&options, &platforms[0]).unwrap();
    let files = unpack(std::fs::File::open(&archives[1]).unwrap());

    let manifest: Value = serde_json::from_slice(&files["manifest.json"]).unwrap();
    let image = &manifest[0];
    let file = |name: &Value| files[name.as_str().unwrap()].as_slice();
    let tag = format!("{}:{VERSION}", options.image(NODE));
    assert_eq!(image["RepoTags"][0], tag);
    let config: Value = serde_json::from_slice(file(&image["Config"])).unwrap();
    assert_eq!(config["config"]["Entrypoint"][0], "/standby-node");
    let layer = unpack(file(&image["Layers"][0]));
    assert_eq!(layer[NODE], elf(X86_64, PT_LOAD));
}

#[test]
fn unusable_binaries_are_refused_by_name() {
    let scratch = tempfile::tempdir().unwrap();
    let directory = directory_of(scratch.path(), X86_64);
    let refusal = |count| binaries::read(&vec![directory.clone(); count]).unwrap_err();
    assert!(refusal(2).to_string().contains("is also for amd64"));
    for (bytes, expected) in [
        (elf(AARCH64, PT_LOAD), "standby-node is for arm64"),
        (elf(X86_64, PT_INTERP), "standby-node is dynamically linked"),
        (b"#!/bin/sh".to_vec(), "standby-node is not an x86_64 or"),
    ] {
        std::fs::write(directory.join(NODE), bytes).unwrap();
        let message = refusal(1).to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn a_used_output_directory_is_left_alone() {
    let scratch = tempfile::tempdir().unwrap();
    let file = write_file(scratch.path().join("install.yaml"), "mine").unwrap();
    let refusal = run(&options(scratch.path()), &Progress::new()).await;
    assert!(refusal.unwrap_err().to_string().contains("is not empty"));
    assert_eq!(std::fs::read(file).unwrap(), b"mine");
}

#[test]
fn the_packaged_values_name_the_release() {
    let values = std::fs::read_to_string(paths::chart().join("values.yaml")).unwrap();
    let values = chart::release_values(&values, &options(Path::new("dist"))).unwrap();
    let values: Value = serde_yaml::from_str(&values).unwrap();
    for (key, name) in [("image", OPERATOR), ("nodeImage", NODE)] {
        let expected = format!("registry.example.org/team/{name}");
        assert_eq!(values[key]["repository"], expected);
    }
    let runbook = format!("https://git.example.org/team/standby/blob/v{VERSION}/docs/runbook.md");
    assert_eq!(values["metrics"]["prometheusRule"]["runbookUrl"], runbook);
}

#[test]
fn artifact_hub_learns_the_images_the_links_and_every_crd() {
    let source = std::fs::read_to_string(paths::chart().join("Chart.yaml")).unwrap();
    let platforms = ["amd64", "arm64"].map(|architecture| Binaries {
        directory: PathBuf::new(),
        architecture,
    });
    let annotation = |options: &Options, name: &str| -> Value {
        let chart = chart::release_metadata(&source, options, &platforms).unwrap();
        let chart: Value = serde_yaml::from_str(&chart).unwrap();
        let text = chart["annotations"][format!("artifacthub.io/{name}")].as_str();
        serde_yaml::from_str(text.unwrap_or("null")).unwrap()
    };
    let mut options = options(Path::new("dist"));
    let node = &annotation(&options, "images")[1];
    assert_eq!(
        node["image"],
        format!("registry.example.org/team/{NODE}:{VERSION}")
    );
    assert_eq!(node["platforms"][1], "linux/arm64");
    for link in annotation(&options, "links").as_array().unwrap() {
        let url = link["url"].as_str().unwrap();
        match url.split_once(&format!("/blob/v{VERSION}/")) {
            Some((_, file)) => assert!(paths::repository().join(file).is_file(), "{url}"),
            None => assert_eq!(url, "https://git.example.org/team/standby/issues"),
        }
    }
    // Artifact Hub refuses a chart with any other kind.
    let kinds = [
        "added",
        "changed",
        "deprecated",
        "removed",
        "fixed",
        "security",
    ];
    for change in annotation(&options, "changes").as_array().unwrap() {
        assert!(
            kinds.contains(&change["kind"].as_str().unwrap()),
            "{change}"
        );
        assert!(change["description"].is_string(), "{change}");
    }
    let crds = annotation(&options, "crds");
    for file in std::fs::read_dir(paths::chart().join("files/crds")).unwrap() {
        let path = file.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        assert!(
            crds.as_array()
                .unwrap()
                .iter()
                .any(|crd| crd["name"] == name),
            "{name}"
        );
    }

    options.registry = None;
    assert!(annotation(&options, "images").is_null());
}

#[test]
fn registries_and_repositories_are_validated() {
    for valid in ["ghcr.io/owner", "localhost", "10.0.0.1:5000/a/b_c"] {
        assert_eq!(parse_registry(&format!("{valid}/")).unwrap(), valid);
    }
    for invalid in ["", "owner", "ghcr.io/Owner", "https://ghcr.io", "a.b/c #d"] {
        assert!(parse_registry(invalid).is_err(), "{invalid}");
    }
    assert!(parse_repository("https://github.com/Owner/name/").is_ok());
    for invalid in ["github.com/a/b", "https://a/b#c", "https://a/b\nc: d"] {
        assert!(parse_repository(invalid).is_err(), "{invalid}");
    }
}

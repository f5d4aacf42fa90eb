//! Reads manual pages and sources from the repository.

use std::path::Path;

/// The contents of all files with this extension below `directory`, relative to this crate.
pub fn read_files(directory: &Path, extension: &str) -> Vec<String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).expect("list the directory") {
        let path = entry.expect("read the directory entry").path();
        if path.is_dir() {
            files.extend(read_files(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(std::fs::read_to_string(&path).expect("read the file"));
        }
    }
    files
}

/// The sections with these headings from all pages under `docs/`, including their subsections.
pub fn manual_sections(headings: &[&str]) -> String {
    let mut sections = String::new();
    for page in read_files(Path::new("../../docs"), "md") {
        let mut open_level = None;
        let mut in_code = false;
        for line in page.lines() {
            in_code ^= line.starts_with("```");
            let title = line.trim_start_matches('#');
            let level = line.len() - title.len();
            if level > 0 && !in_code && open_level.is_none_or(|open| level <= open) {
                open_level = headings.contains(&title.trim()).then_some(level);
            }
            if open_level.is_some() {
                sections.push_str(line);
                sections.push('\n');
            }
        }
    }
    sections
}

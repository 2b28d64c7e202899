//! Saves the files that a page of the guide shows.

use std::fs;
use std::path::Path;

/// Writes each block that follows the words "Save this as" into `project`.
pub(crate) fn save(page: &str, project: &Path) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let text = fs::read_to_string(root.join(page)).unwrap();
    for listing in text.split("Save this as `").skip(1) {
        let (name, rest) = listing.split_once('`').unwrap();
        let (_language, code) = rest.split("```").nth(1).unwrap().split_once('\n').unwrap();
        fs::create_dir_all(project.join(name).parent().unwrap()).unwrap();
        fs::write(project.join(name), code).unwrap();
    }
}

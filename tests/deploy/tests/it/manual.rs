//! Each link to the manual leads to a page and a section that exist.

use std::fs;
use std::path::Path;

use regex::Regex;

use crate::repository::{root, tracked};

fn read(name: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(root().join(name)).unwrap()).into_owned()
}

fn headings(page: impl AsRef<Path>) -> Vec<String> {
    let text = read(page);
    let prose = text.split("```").step_by(2).flat_map(str::lines);
    prose.filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches(['#', ' ']).to_owned()).collect()
}

fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|character| character.is_alphanumeric() || " -_".contains(*character));
    String::from_iter(kept).to_lowercase().replace(' ', "-")
}

#[test]
fn the_links_of_pages_are_valid() {
    let link = Regex::new(r"\]\(([^)#: ]*)(?:#([^)]*))?\)").unwrap();
    for name in tracked(&["*.md"]) {
        let page = root().join(&name);
        for found in link.captures_iter(&read(&name)) {
            let target = if found[1].is_empty() { page.clone() } else { page.with_file_name(&found[1]) };
            let has = |wanted: &str| headings(&target).iter().any(|heading| anchor(heading) == wanted);
            assert!(
                target.exists() && found.get(2).is_none_or(|anchor| has(anchor.as_str())),
                "{name} links to {}",
                &found[0]
            );
        }
    }
}

/// Messages, alerts, the web UI and comments name a page by its path, and a section by its heading in quotes.
#[test]
fn the_pages_and_sections_that_the_code_names_exist() {
    let mention =
        Regex::new(r#"(?:["']([A-Z][\w -]+)\\?["'] in )?\b(docs/[\w/.-]+\.md)(?:`?, "([A-Z][\w -]+)")?"#).unwrap();
    let mut checked = 0;
    for name in tracked(&[":!*.md", ":!*.png", ":!tests/compatibility/names", ":!tests/compatibility/releases"]) {
        if !root().join(&name).is_file() {
            continue;
        }
        for found in mention.captures_iter(&read(&name)) {
            let has = |section: &str| headings(&found[2]).iter().any(|heading| heading == section);
            let section = found.get(1).or(found.get(3));
            assert!(
                root().join(&found[2]).exists() && section.is_none_or(|anchor| has(anchor.as_str())),
                "{name}: {}",
                &found[0]
            );
            checked += 1;
        }
    }
    assert!(checked > 50, "found only {checked}");
}

#[test]
fn each_page_is_in_an_index() {
    for name in tracked(&["docs/*.md", ":!docs/README.md"]) {
        let is_listed = Path::new(&name).ancestors().skip(1).any(|folder| {
            let index = folder.join("README.md");
            let link = Path::new(&name).strip_prefix(folder).unwrap();
            folder.starts_with("docs")
                && root().join(&index).exists()
                && read(index).contains(&format!("({})", link.display()))
        });
        assert!(is_listed, "no README.md in docs links to {name}");
    }
}

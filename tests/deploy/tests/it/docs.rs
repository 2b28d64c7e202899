//! Runs the commands in the documentation and compares their output with the pages.
//!
//! The pages in [`RUN`] share one cluster and run in this order. Other commands are only checked: their subcommands,
//! options and files must exist.

use std::fs;
use std::path::Path;
use std::process::Command as Process;

use abide_test_cluster::beside_the_test;
use abide_test_deploy::{Page, Session};
use regex::Regex;

use crate::repository::{pages_in, root};

/// Pages whose commands are run, in this order.
const RUN: [&str; 13] = [
    "README.md",
    "docs/quickstart.md",
    "docs/abide.md",
    "docs/guarantees.md",
    "docs/schedules.md",
    "docs/streams.md",
    "docs/limits.md",
    "docs/registry.md",
    "docs/configuration.md",
    "docs/deployment.md",
    "docs/operations.md",
    "docs/failover-drills.md",
    "docs/backup.md",
];

#[tokio::test]
async fn the_quickstart_prints_what_it_shows() {
    let run = run_pages(&["docs/quickstart.md"]).await;
    assert!(run > 10, "ran only {run} commands");
}

#[tokio::test]
async fn commands_print_what_the_pages_show() {
    let run = run_pages(&RUN).await;
    assert!(run > 30, "ran only {run} commands");
}

/// The page needs a cluster of its own, with TLS.
#[tokio::test]
async fn commands_print_what_the_page_on_security_shows() {
    let run = run_pages(&["docs/security.md"]).await;
    assert!(run > 8, "ran only {run} commands");
}

/// Returns how many commands ran.
async fn run_pages(names: &[&str]) -> usize {
    let root = root();
    let session = Session::new(&root).unwrap();
    let mut run = 0;
    for name in names {
        run += session.follow(&Page::read(&root, name)).await;
    }
    run
}

#[test]
fn all_commands_exist() {
    let root = root();
    let mut checked = 0;
    for name in pages(&root) {
        for command in Page::read(&root, &name).commands() {
            let problems = problems(&root, &command.text);
            assert!(problems.is_empty(), "{name}:{}: {}\n{}", command.line, command.text, problems.join("\n"));
            checked += 1;
        }
    }
    assert!(checked > 30, "found only {checked} commands");
}

#[test]
fn translated_pages_have_the_same_commands() {
    let root = root();
    for page in ["README", "docs/quickstart"] {
        let commands = |name: &str| -> Vec<(String, Vec<String>, i32)> {
            let page = Page::read(&root, name);
            let commands = page.commands();
            commands.map(|command| (command.text.clone(), command.output.clone(), command.exits)).collect()
        };
        let translated = format!("{page}.zh.md");
        assert_eq!(commands(&translated), commands(&format!("{page}.md")), "{translated}");
    }
}

#[test]
fn the_pages_need_only_a_clone() {
    let root = root();
    let readme = Page::read(&root, "README.md");
    let first: Vec<_> = readme.commands().take(2).map(|it| &it.text).collect();
    assert_eq!(first, ["./cluster.sh demo", "scripts/test"]);
    let unpublished = Regex::new(r"@abide/|(ghcr\.io|oci://)\S*abide|releases/download").unwrap();
    for name in pages(&root) {
        let text = fs::read_to_string(root.join(&name)).unwrap();
        assert_eq!(unpublished.find(&text), None, "{name}");
    }
}

#[test]
fn unknown_commands_are_reported() {
    let root = root();
    for wrong in [
        "abidectl statu",
        "abide invocations wyh inv_1",
        "kubectl exec abide-0 -- abidectl status --nope",
        "abide-server --confg-file x",
        "helm install abide helm/abyde",
        "./cluster.sh explode",
    ] {
        assert!(!problems(&root, wrong).is_empty(), "{wrong}");
    }
}

#[test]
fn all_links_are_valid() {
    let root = root();
    let link = Regex::new(r"\]\(([^)#:]+)(#[^)]*)?\)").unwrap();
    let mut names = pages(&root);
    names.extend(pages_in(&root, "docs/decisions"));
    names.extend(pages_in(&root, "docs/internals"));
    names.push("CHANGELOG.md".to_owned());
    for name in names {
        let text = fs::read_to_string(root.join(&name)).unwrap();
        let folder = root.join(&name).parent().unwrap().to_owned();
        for found in link.captures_iter(&text) {
            let target = folder.join(&found[1]);
            assert!(target.exists(), "{name} links to {}", &found[1]);
        }
    }
}

#[test]
fn all_pages_are_in_the_index_of_their_folder() {
    let root = root();
    for folder in ["docs", "docs/decisions", "docs/internals", "docs/recipes"] {
        let index = fs::read_to_string(root.join(folder).join("README.md")).unwrap();
        for name in pages_in(&root, folder) {
            let page = name.rsplit('/').next().unwrap();
            assert!(
                page == "README.md" || index.contains(&format!("({page})")),
                "{folder}/README.md does not link to {page}"
            );
        }
    }
}

/// All pages with commands, relative to the root.
fn pages(root: &Path) -> Vec<String> {
    let mut names = pages_in(root, "docs");
    names.extend(pages_in(root, "docs/interfaces"));
    names.extend(pages_in(root, "docs/recipes"));
    names.insert(0, "README.md".to_owned());
    names.insert(1, "README.zh.md".to_owned());
    names.insert(2, "CONTRIBUTING.md".to_owned());
    names
}

/// Splits a command at spaces outside of quotes.
fn words(text: &str) -> Vec<&str> {
    let mut quote = None;
    text.split(|character: char| {
        if matches!(character, '"' | '\'') && quote.is_none_or(|open| open == character) {
            quote = quote.xor(Some(character));
        }
        quote.is_none() && character.is_whitespace()
    })
    .filter(|word| !word.is_empty())
    .collect()
}

/// Checks a command without running it.
fn problems(root: &Path, text: &str) -> Vec<String> {
    let words = words(text);
    let mut problems = Vec::new();
    for (index, word) in words.iter().enumerate() {
        let program = word.trim_start_matches("$(");
        match program.rsplit('/').next().unwrap_or_default() {
            name @ ("abidectl" | "abide-server" | "abide") if is_called(&words, index) => {
                problems.extend(unknown(name, &words[index + 1..]));
            }
            "cluster.sh" if index == 0 => {
                let usage = fs::read_to_string(root.join("cluster.sh")).unwrap();
                let command = words.get(1).copied().unwrap_or("help");
                if !usage.contains(&format!("\n    {command}) ")) && command != "help" {
                    problems.push(format!("cluster.sh has no command {command}"));
                }
            }
            _ => {}
        }
        let path = word.trim_matches(['"', '\'', ',', ')']);
        let ours = ["deploy/", "k8s", "helm/", "examples/", "scripts/"];
        if ours.iter().any(|folder| path.starts_with(folder))
            && !path.contains(['*', '$'])
            && !root.join(path).exists()
            && !path.ends_with("/.env")
        {
            problems.push(format!("{path} does not exist"));
        }
    }
    problems
}

/// Whether a word is the program of a command, not an argument such as a file to install.
fn is_called(words: &[&str], index: usize) -> bool {
    let before = index.checked_sub(1).map(|before| words[before]);
    before.is_none_or(|before| {
        before.contains('=')
            || matches!(before, "--" | "|" | "&&" | "sudo" | "watch" | "until" | "while")
            || before.starts_with("node")
            || before.starts_with("$(")
    }) || words[index].starts_with("$(")
}

/// Runs the command with `--help`, which fails if a subcommand or an option is unknown.
fn unknown(program: &str, arguments: &[&str]) -> Option<String> {
    let ends = |word: &&&str| !matches!(**word, "--" | "|" | "&&" | ";" | ">" | "#" | "&" | "do" | "||");
    let arguments: Vec<&str> = arguments
        .iter()
        .take_while(ends)
        .map(|word| word.trim_matches(['"', '\'', ')', ';']))
        .filter(|word| !word.starts_with('>') && !word.starts_with("2>"))
        .collect();
    let asked = Process::new(beside_the_test(program))
        .args(&arguments)
        .arg("--help")
        .env_remove("ABIDE_CONFIG")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&asked.stderr).into_owned();
    (!asked.status.success()).then_some(said)
}

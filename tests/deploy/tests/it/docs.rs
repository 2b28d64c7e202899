//! Runs the commands in the documentation and compares their output with the pages.
//!
//! The README and the tutorial run as a new user follows them. The pages in [`RUN`] share one cluster. Other commands
//! are only checked: their subcommands, options and files must exist.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command as Process;
use std::{env, fs};

use abide_test_cluster::{beside_the_test, node};
use abide_test_deploy::{Page, Session};
use regex::Regex;

use crate::repository::{root, tracked};

/// Pages whose commands are run, in this order.
const RUN: [&str; 10] = [
    "docs/guide/calling.md",
    "docs/guide/incidents.md",
    "docs/guide/schedules.md",
    "docs/guide/streams.md",
    "docs/guide/limits.md",
    "docs/reference/registry.md",
    "docs/reference/configuration.md",
    "docs/operate/operations.md",
    "docs/operate/recovery.md",
    "docs/operate/backup.md",
];
const BEGINNING: [&str; 2] = ["README.md", "docs/guide/tutorial.md"];

/// The gate uses no registry. Node.js finds the packages of the recipes in the folder above the projects.
#[tokio::test]
async fn a_new_user_follows_the_readme_and_the_tutorial() {
    let mut session = Session::new(&root()).unwrap();
    symlink(root().join("examples/recipes/typescript/node_modules"), session.folder().join("../node_modules")).unwrap();
    session.environment.push(("npm_config_ignore_scripts", "true".to_owned()));
    let run = follow(&session, Some("typescript"), &BEGINNING).await;
    assert!(run > 25, "ran only {run} commands");
}

/// The templates install their packages themselves here.
#[tokio::test]
async fn commands_print_what_the_readme_and_the_tutorial_in_python_show() {
    let run = follow(&Session::new(&root()).unwrap(), Some("python"), &BEGINNING).await;
    assert!(run > 25, "ran only {run} commands");
}

#[tokio::test]
async fn commands_print_what_the_pages_show() {
    let run = follow(&Session::new(&root()).unwrap(), None, &RUN).await;
    assert!(run > 60, "ran only {run} commands");
}

/// The page needs a cluster of its own, with TLS.
#[tokio::test]
async fn commands_print_what_the_page_on_security_shows() {
    let run = follow(&Session::new(&root()).unwrap(), None, &["docs/operate/security.md"]).await;
    assert!(run > 8, "ran only {run} commands");
}

#[tokio::test]
async fn commands_print_what_the_page_on_frameworks_shows() {
    for framework in ["hono", "express", "next", "fastapi"] {
        let run = follow_in_empty_folder(framework, "docs/guide/frameworks.md").await;
        assert!(run >= 4, "{framework}: ran only {run} commands");
    }
}

#[tokio::test]
async fn commands_print_what_the_section_on_django_shows() {
    let run = follow_in_empty_folder("django", "docs/guide/frameworks.md").await;
    assert!(run >= 5, "ran only {run} commands");
}

#[tokio::test]
async fn commands_print_what_the_page_on_testing_shows() {
    for language in ["typescript", "python"] {
        let run = follow_in_empty_folder(language, "docs/guide/testing.md").await;
        assert!(run >= 2, "{language}: ran only {run} commands");
    }
}

/// Returns how many commands ran.
async fn follow_in_empty_folder(language: &str, page: &str) -> usize {
    // The system's Node.js can be too old.
    let node = node();
    let path = format!("{}:{}", node.parent().unwrap().display(), env::var("PATH").unwrap());
    let mut session = Session::new(&root()).unwrap();
    session.environment.push(("PATH", format!("{}/bin:{path}", session.folder().display())));
    session.environment.push(("NEXT_TELEMETRY_DISABLED", "1".to_owned()));
    session.check(&[("mkdir ../app && cd ../app", 0, "")]).await;
    follow(&session, Some(language), &[page]).await
}

/// Returns how many commands ran.
async fn follow(session: &Session, language: Option<&str>, names: &[&str]) -> usize {
    let mut run = 0;
    for name in names {
        run += session.follow_in(language, &Page::read(&root(), name)).await;
    }
    run
}

#[test]
fn all_commands_exist() {
    let root = root();
    let mut checked = 0;
    for name in pages() {
        for command in Page::read(&root, &name).commands() {
            let problems = problems(&root, &command.text);
            assert!(problems.is_empty(), "{name}:{}: {}\n{}", command.line, command.text, problems.join("\n"));
            checked += 1;
        }
    }
    assert!(checked > 30, "found only {checked} commands");
}

#[test]
fn translated_pages_have_the_same_steps() {
    let steps = |name: &str| {
        let mut blocks = Page::read(&root(), name).blocks;
        blocks.iter_mut().flat_map(|block| &mut block.commands).for_each(|command| command.line = 0);
        blocks
    };
    for page in BEGINNING {
        assert_eq!(steps(&page.replace(".md", ".zh.md")), steps(page), "{page}");
    }
}

#[test]
fn the_pages_need_only_a_clone() {
    let root = root();
    let readme = Page::read(&root, "README.md");
    let first: Vec<_> = readme.commands().take(2).map(|block| &block.text).collect();
    assert_eq!(first, ["./cluster.sh demo", "scripts/test"]);
    let unpublished = Regex::new(r"@abide/|(ghcr\.io|oci://)\S*abide|releases/download").unwrap();
    for name in pages() {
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
        "curl localhost:8080/Greeter/greet --json 1",
    ] {
        assert!(!problems(&root, wrong).is_empty(), "{wrong}");
    }
}

/// All pages with commands, relative to the root.
fn pages() -> Vec<String> {
    tracked(&["docs/*.md", "README*.md", "CONTRIBUTING.md", "benches/README.md", "tests/simulation/README.md"])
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
    if words.contains(&"curl") && words.contains(&"--json") {
        problems.push("the curl of Ubuntu 22.04 lacks --json".to_owned());
    }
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

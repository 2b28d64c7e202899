//! The recipes show the code of `examples/recipes`, and it does what they say.

use std::fs;

use abide_test_deploy::{Page, Session};
use regex::Regex;

use crate::repository::{pages_in, root};

/// Commands for the recipes in one language.
struct Language {
    /// Enters the folder, from the root of the repository.
    enter: &'static str,
    serve: &'static str,
    test: &'static str,
    /// Lines that show that the tests were found.
    passed: &'static str,
}

const TYPESCRIPT: Language = Language {
    enter: "cd examples/recipes/typescript",
    serve: "node --import tsx serve.ts",
    test: "npm test",
    passed: "... pass 10",
};

const PYTHON: Language = Language {
    // The path of `examples` is a link to the repository.
    enter: "cd -P examples/recipes/python && PATH=$PWD/../../../tests/conformance/services/python/.venv/bin:$PATH",
    serve: "python serve.py",
    test: "python -m unittest",
    passed: "Ran 9 tests in ...",
};

#[test]
fn each_page_shows_its_files() {
    let root = root();
    let listing = Regex::new(r"(?s)\]\(([^)]+)\)\n\n```(ts|python)\n(.*?)```\n").unwrap();
    for name in recipes() {
        let text = fs::read_to_string(root.join(&name)).unwrap();
        let mut languages = Vec::new();
        for found in listing.captures_iter(&text) {
            let (_, [path, language, code]) = found.extract();
            let file = fs::read_to_string(root.join("docs/recipes").join(path)).unwrap();
            assert_eq!(code, file, "{name} differs from {path}");
            languages.push(language);
        }
        assert_eq!(languages, ["ts", "python"], "{name}");
    }
}

#[test]
fn the_examples_have_the_sdks_of_the_conformance_tests() {
    let pinned = Regex::new(r#"restate-sdk(?:-clients|\[client\])?(?:": "|==)([^"\n]+)"#).unwrap();
    let versions = |path: &str| {
        let text = fs::read_to_string(root().join(path)).unwrap();
        let mut versions: Vec<_> = (pinned.captures_iter(&text))
            .map(|found| found[1].to_owned())
            .collect();
        versions.dedup();
        assert_eq!(versions.len(), 1, "{path}");
        versions
    };
    for file in ["typescript/package.json", "python/requirements.txt"] {
        let tested = file.replace(".txt", ".in");
        let tested = versions(&format!("tests/conformance/services/{tested}"));
        for folder in ["examples", "examples/recipes"] {
            let path = format!("{folder}/{file}");
            assert_eq!(versions(&path), tested, "{path}");
        }
    }
}

#[tokio::test]
async fn in_typescript_the_tests_pass() {
    run_tests(&TYPESCRIPT).await;
}

#[tokio::test]
async fn in_python_the_tests_pass() {
    run_tests(&PYTHON).await;
}

#[tokio::test]
async fn in_typescript_the_commands_print_what_the_pages_show() {
    run_pages(&TYPESCRIPT).await;
}

#[tokio::test]
async fn in_python_the_commands_print_what_the_pages_show() {
    run_pages(&PYTHON).await;
}

async fn run_tests(language: &Language) {
    let Language { enter, test, .. } = language;
    let command = format!("({enter} && abide test --repeat-steps --skip-sleeps -- {test})");
    let session = Session::new(&root()).unwrap();
    session.check(&[(&command, 0, language.passed)]).await;
}

async fn run_pages(language: &Language) {
    let Language { enter, serve, .. } = language;
    let session = Session::new(&root()).unwrap();
    let script = format!("{enter} && PORT=$ABIDE_SERVICES_PORT exec {serve}");
    let _service = session
        .process("bash")
        .args(["-c", &script])
        .spawn()
        .unwrap();
    let register = "until abide services register http://127.0.0.1:9080; do sleep 1; done";
    session
        .check(&[("./cluster.sh start 1", 0, ""), (register, 0, "")])
        .await;
    for name in recipes() {
        let run = session.follow(&Page::read(&root(), &name)).await;
        assert!(run > 0, "{name} has no commands");
    }
}

fn recipes() -> Vec<String> {
    let mut names = pages_in(&root(), "docs/recipes");
    names.retain(|name| !name.ends_with("/README.md"));
    assert!(!names.is_empty());
    names
}

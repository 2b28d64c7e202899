//! `abidectl metadata get`, `put` and `patch`.

use std::fmt::Display;
use std::io::Read as _;

use abide_rpc::proto::cluster::StoredDocument;
use abide_rpc::proto::operations::PutDocument;
use abide_terminal::{json_line, note};
use json_patch::Patch;
use serde::Serialize;
use serde_json::{Value, json};
use similar::{ChangeTag, TextDiff};

use super::exact_json::ExactJson;
use crate::cli::{self, Cli};
use crate::client::Node;
use crate::confirm::{Answer, confirm};
use crate::failure::Failure;
use crate::output::json_lines;

pub(crate) async fn get(node: &Node, key: Option<&String>, linearizable: bool, json: bool) -> Result<String, Failure> {
    let Some(key) = key else {
        let keys = node.document(String::new(), false).await?.keys;
        return Ok(list(&keys, json));
    };
    let reply = node.document(key.clone(), linearizable).await?;
    let document = reply.document.ok_or_else(|| Failure::NoDocument { key: key.clone() })?;
    Ok(show(&document, json))
}

/// Replaces a document.
pub(crate) async fn put(node: &Node, target: &cli::Document, value: &str, cli: &Cli) -> Result<String, Failure> {
    let new = parse("value", &given(value)?)?;
    let before = node.document(target.key.clone(), true).await?.document;
    write(node, target, before, &new, cli).await
}

/// Changes a document.
pub(crate) async fn patch(node: &Node, target: &cli::Document, patch: &str, cli: &Cli) -> Result<String, Failure> {
    let text = given(patch)?;
    let patch: Patch =
        serde_json::from_str(&text).map_err(|error| Failure::NotJson { what: "patch", detail: error.to_string() })?;
    let key = target.key.clone();
    let before = node.document(key.clone(), true).await?.document;
    let stored = before.as_ref().ok_or_else(|| Failure::NoDocument { key: key.clone() })?;
    let old = parse("document", &String::from_utf8_lossy(&stored.value))?;
    // The library for patches needs a `Value`, which would round such a number.
    if let Some(number) = old.inexact_number().or(parse("patch", &text)?.inexact_number()) {
        return Err(inexact(number, stored));
    }
    let mut new = json!(old);
    json_patch::patch(&mut new, &patch).map_err(|source| Failure::Patch { key, source })?;
    write(node, target, before, &ExactJson::Other(new), cli).await
}

/// The refusal of a patch that would change the digits of `number`.
fn inexact(number: &str, stored: &StoredDocument) -> Failure {
    let key = abide_input::text::shell_word(&stored.key);
    let version = stored.version;
    Failure::Operation {
        detail: format!("cannot patch '{}': a patch would change the digits of {number}", stored.key),
        hint: format!(
            "run `abidectl metadata get {key} >document.json`, edit the file, and run \
             `abidectl metadata put --key {key} --version {version} --value - --yes <document.json`"
        ),
        misused: false,
    }
}

async fn write(
    node: &Node,
    target: &cli::Document,
    before: Option<StoredDocument>,
    new: &ExactJson,
    cli: &Cli,
) -> Result<String, Failure> {
    let seen = before.as_ref().map_or(0, |document| document.version);
    let mut request = PutDocument {
        key: target.key.clone(),
        value: new.to_string().into(),
        expected_version: target.version.unwrap_or(seen),
        any_version: false,
        dry_run: true,
    };
    send(node, request.clone()).await?;
    let old = before.and_then(|document| ExactJson::parse(&String::from_utf8_lossy(&document.value)).ok());
    let old = old.unwrap_or(ExactJson::Other(Value::Null));
    let mut plan = vec![format!("{} (version {seen}) will change:", target.key)];
    plan.extend(difference(&old, new));
    plan.push("All nodes apply this change immediately, without further checks.".to_owned());
    if target.dry_run {
        for line in plan {
            note!("{line}");
        }
        return Ok(written(&target.key, seen, new, cli.json));
    }
    confirm(&plan, &Answer::Word(target.key.clone()), cli.yes)?;
    request.dry_run = false;
    let version = send(node, request).await?;
    Ok(written(&target.key, version, new, cli.json))
}

async fn send(node: &Node, request: PutDocument) -> Result<u64, Failure> {
    let answer = node.operations().put(request).await;
    Ok(node.reply(answer)?.version)
}

/// The output of `--json`.
#[derive(Serialize)]
struct Versioned<'a> {
    key: &'a str,
    value: &'a ExactJson,
    version: u64,
}

fn written(key: &str, version: u64, value: &ExactJson, json: bool) -> String {
    if json {
        return json_line(&Versioned { key, value, version });
    }
    format!("{value:#}\n")
}

/// The argument, or stdin if it is `-`.
fn given(argument: &str) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    if argument == "-" {
        std::io::stdin().read_to_end(&mut bytes).map_err(Failure::Input)?;
    } else {
        bytes.extend(argument.bytes());
    }
    abide_input::text::decode(&bytes).map(String::from).map_err(Failure::Input)
}

fn parse(what: &'static str, text: &str) -> Result<ExactJson, Failure> {
    ExactJson::parse(text).map_err(|error| Failure::NotJson { what, detail: error.to_string() })
}

/// The added and removed lines.
fn difference(old: &dyn Display, new: &dyn Display) -> Vec<String> {
    let [old, new] = [old, new].map(|value| format!("{value:#}\n"));
    let lines = TextDiff::from_lines(&old, &new);
    let changes = lines.iter_all_changes().filter(|change| change.tag() != ChangeTag::Equal);
    changes.map(|change| format!("{} {}", change.tag(), change.value().trim_end())).collect()
}

fn list(keys: &[String], json: bool) -> String {
    if json {
        return json_lines(keys.iter().map(|key| json!({ "key": key })));
    }
    keys.iter().map(|key| format!("{key}\n")).collect()
}

fn show(document: &StoredDocument, json: bool) -> String {
    // All documents are JSON. Show anything else as text.
    let text = String::from_utf8_lossy(&document.value);
    let value = ExactJson::parse(&text).unwrap_or_else(|_| ExactJson::Other(text.into()));
    written(&document.key, document.version, &value, json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn only_what_changes_is_shown() {
        let old = json!({"a": 1, "b": [1, 2], "c": 3});
        let new = json!({"a": 1, "b": [1, 5, 2], "c": 3});
        assert_eq!(difference(&old, &new), ["+     5,"]);
        let ends = json!({"a": 0, "b": [1, 2], "c": 4});
        assert_eq!(difference(&old, &ends), [r#"-   "a": 1,"#, r#"+   "a": 0,"#, r#"-   "c": 3"#, r#"+   "c": 4"#]);
        assert_eq!(difference(&old, &old), [""; 0]);
        assert_eq!(difference(&Value::Null, &json!(1)), ["- null", "+ 1"]);
    }

    #[test]
    fn a_document_is_indented_or_one_line_of_json() {
        let document = StoredDocument { key: "log/0".to_owned(), version: 9, value: br#"{"a":[1]}"#.as_slice().into() };
        expect![[r#"
            {
              "a": [
                1
              ]
            }
        "#]]
        .assert_eq(&show(&document, false));
        expect![[r#"
            {"key":"log/0","value":{"a":[1]},"version":9}
        "#]]
        .assert_eq(&show(&document, true));
    }
}

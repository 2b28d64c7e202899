//! Runs scenarios with the official command-line tool.
//!
//! A scenario is a text with commands, which start with `$`, and their expected output. [`Scenario::run`] runs the
//! commands and returns the text with the actual output, so that a test can compare the two. Values that differ in each
//! run, such as ids and times, are replaced with names in angle brackets.

use std::collections::HashMap;
use std::path::Path;
use std::process::Stdio;

use http::Method;
use regex::Regex;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::api::Api;
use crate::binaries::installed_program;
use crate::observe::{eventually, require};

/// The URLs of a node.
#[derive(Debug, Clone)]
pub struct NodeUrls {
    /// The URL of the admin API.
    pub admin: String,
    /// The URL of the ingress.
    pub ingress: String,
}

/// A run of a scenario.
pub struct Scenario<'a> {
    nodes: Vec<NodeUrls>,
    api: Api,
    home: &'a Path,
    /// The values of names in angle brackets.
    names: HashMap<String, String>,
    /// The number of commands so far. Each uses the next node.
    turn: usize,
}

impl<'a> Scenario<'a> {
    /// Creates a run against the nodes of one cluster. `home` is an empty folder, `endpoint` the URI to register.
    pub fn new(nodes: Vec<NodeUrls>, home: &'a Path, endpoint: &str) -> Self {
        let mut names = HashMap::from([
            ("endpoint".to_owned(), endpoint.to_owned()),
            ("home".to_owned(), home.display().to_string()),
        ]);
        for node in &nodes {
            names.insert(format!("admin {}", names.len()), node.admin.clone());
            names.insert(format!("ingress {}", names.len()), node.ingress.clone());
        }
        Self { nodes, api: Api::default(), home, names, turn: 0 }
    }

    /// Waits until every node can register the endpoint, which requires a leader of the metadata plane.
    pub async fn wait_until_registering(&self) {
        let body = json!({ "uri": self.names["endpoint"], "dry_run": true });
        for node in &self.nodes {
            let url = format!("{}/deployments", node.admin);
            eventually(&url, async || self.api.post(&url, &body).await.success()).await;
        }
    }

    /// Runs the commands of `script`. Returns the script with their actual output.
    pub async fn run(&mut self, script: &str) -> String {
        let mut transcript = String::new();
        for line in script.lines() {
            if let Some(command) = line.strip_prefix("$ ") {
                let printed = self.execute(command).await;
                transcript.push_str(&format!("$ {command}\n{printed}"));
            } else if line.starts_with('#') {
                transcript.push_str(&format!("{line}\n"));
            }
        }
        transcript
    }

    async fn execute(&mut self, command: &str) -> String {
        self.turn += 1;
        let node = self.nodes[self.turn % self.nodes.len()].clone();
        let words = words(&self.with_values(command));
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words.as_slice() {
            ["restate", arguments @ ..] => self.restate(&node, arguments).await,
            // For output without a defined order.
            ["sorted", "restate", arguments @ ..] => {
                let printed = self.restate(&node, arguments).await;
                let mut lines: Vec<&str> = printed.lines().collect();
                lines.sort_unstable();
                lines.into_iter().map(|line| format!("{line}\n")).collect()
            }
            ["call", target, input] => {
                let url = format!("{}/{target}", node.ingress);
                let answer = self.post(&url, input).await;
                self.with_names(&format!("{} {}\n", answer.status.as_u16(), answer.text()))
            }
            ["send", name, target, input] => {
                let url = format!("{}/{target}", node.ingress);
                let answer = self.post(&url, input).await.expect_success();
                let id = answer["invocationId"].as_str().expect("an id");
                self.names.insert((*name).to_owned(), id.to_owned());
                String::new()
            }
            ["wait", id, status] => {
                let query = format!("SELECT status AS found FROM sys_invocation WHERE id = '{id}'");
                self.wait(&node, &query, Some(status)).await;
                String::new()
            }
            ["gone", id] => {
                let query = format!("SELECT id AS found FROM sys_invocation WHERE id = '{id}'");
                self.wait(&node, &query, None).await;
                String::new()
            }
            ["wait-state", service, object, key, value] => {
                let query = format!(
                    "SELECT value_utf8 AS found FROM state WHERE service_name = '{service}' \
                     AND service_key = '{object}' AND key = '{key}'"
                );
                let value = Some(*value).filter(|value| *value != "null");
                self.wait(&node, &query, value).await;
                String::new()
            }
            ["wait-sql", query, value] => {
                self.wait(&node, query, Some(value)).await;
                String::new()
            }
            ["learn-sql", name, query] => {
                let rows = self.api.query(&node.admin, query).await.expect(query);
                let found = rows.first().and_then(|row| row["found"].as_str());
                let found = found.unwrap_or_else(|| panic!("{query}: {rows:?}"));
                self.names.insert((*name).to_owned(), found.to_owned());
                String::new()
            }
            ["learn", name, path, pointer] => {
                let answer = self.api.get(&format!("{}{path}", node.admin)).await;
                let found = answer.expect_success();
                let value = found.pointer(pointer).and_then(Value::as_str);
                let value = value.unwrap_or_else(|| panic!("no {pointer} in {found}"));
                self.names.insert((*name).to_owned(), value.to_owned());
                String::new()
            }
            // Other nodes see a change a moment later.
            ["same", path] => {
                self.until_same(path).await;
                String::new()
            }
            _ => panic!("unknown command: {command}"),
        }
    }

    async fn post(&self, url: &str, input: &str) -> crate::Answer {
        let json = [("content-type", "application/json")];
        self.api
            .request(Method::POST, url, &json, input.to_owned())
            .await
            .unwrap_or_else(|error| panic!("POST {url}: {error}"))
    }

    /// Waits until the column `found` of the first row has this value, or until there are no rows.
    async fn wait(&self, node: &NodeUrls, query: &str, expected: Option<&str>) {
        eventually(&format!("{query} finds {expected:?}"), async || {
            let rows = self.api.query(&node.admin, query).await?;
            let text = match rows.first().map(|row| &row["found"]) {
                None | Some(Value::Null) => None,
                Some(Value::String(text)) => Some(text.clone()),
                Some(other) => Some(other.to_string()),
            };
            require(text.as_deref() == expected, text)
        })
        .await;
    }

    async fn until_same(&self, path: &str) {
        eventually(&format!("all nodes agree on {path}"), async || {
            let mut answers = Vec::new();
            for node in &self.nodes {
                answers.push(self.api.get(&format!("{}{path}", node.admin)).await.body);
            }
            require(answers.windows(2).all(|pair| pair[0] == pair[1]), answers)
        })
        .await;
    }

    async fn restate(&self, node: &NodeUrls, arguments: &[&str]) -> String {
        let output = Command::new(installed_program("cluster/cli", "restate"))
            .args(arguments)
            .env("RESTATE_ADMIN_URL", &node.admin)
            .env("RESTATE_INGRESS_URL", &node.ingress)
            .env("RESTATE_CLI_CONFIG_HOME", self.home)
            .env("DO_NOT_TRACK", "1")
            .env("NO_COLOR", "1")
            .current_dir(self.home)
            .stdin(Stdio::null())
            .output()
            .await
            .expect("start the command-line tool");
        let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.push_str(&String::from_utf8_lossy(&output.stderr));
        let mut shown = self.with_names(&text);
        if let Some(code) = output.status.code().filter(|code| *code != 0) {
            shown.push_str(&format!("exit code {code}\n"));
        }
        shown
    }

    /// Replaces names in angle brackets with their values.
    fn with_values(&self, command: &str) -> String {
        let mut command = command.to_owned();
        for (name, value) in &self.names {
            command = command.replace(&format!("<{name}>"), value);
        }
        command
    }

    /// Replaces values that differ in each run with names, and normalizes white space, which depends on their width.
    fn with_names(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, value) in &self.names {
            let name = name.split(' ').next().unwrap_or_default();
            text = text.replace(value.as_str(), &format!("<{name}>"));
        }
        for (pattern, replacement) in patterns() {
            text = pattern.replace_all(&text, replacement).into_owned();
        }
        text.lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .filter(|line| !line.is_empty())
            .map(|line| line + "\n")
            .collect()
    }
}

/// The replacements, in this order.
fn patterns() -> Vec<(Regex, &'static str)> {
    let table = [
        ("\u{1b}\\[[0-9;]*m", ""),
        // The server may create a key if the client sent none.
        (r"(?m)^ *Idempotency key:.*\n", ""),
        (r"\b\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)? \+00:00", "<time>"),
        (r"\b[A-Z][a-z]{2} \d\d? [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d \+00:00", "<time>"),
        (r"\b\d{4}-\d\d-\d\dT[0-9:.]+Z", "<time>"),
        (r"Query took [0-9.]+[mµn]?s", "Query took <duration>"),
        (r"\b\d+ (ms|seconds?|minutes?|hours?|days?)((, | and )\d+ (ms|seconds?|minutes?|hours?))*", "<duration>"),
        (r"\(now ago\)", "(<duration> ago)"),
        (r"invoked now ago", "invoked <duration> ago"),
        (r"running +\((now|<duration>)\)", "running"),
        // Printed only after some time.
        (r"(?m) (Current attempt has been|It's been holding) .*$", ""),
        (r"\b(inv|dp|sub|vq)_1[0-9A-Za-z]{20,}", "<id>"),
        (r"\b(x86_64|aarch64)-(unknown-linux-musl|apple-darwin)", "<platform>"),
        // Drawings.
        ("(?m)^[ →↓↗]+$", ""),
        ("[―─]{4,}", "―――"),
    ];
    let table = table.into_iter();
    table.map(|(pattern, replacement)| (Regex::new(pattern).expect("a valid pattern"), replacement)).collect()
}

/// Splits at spaces outside of single quotes.
fn words(command: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quoted = false;
    for character in command.chars() {
        match character {
            '\'' => quoted = !quoted,
            ' ' if !quoted => words.push(String::new()),
            character => words.last_mut().expect("there is at least one word").push(character),
        }
    }
    words
}

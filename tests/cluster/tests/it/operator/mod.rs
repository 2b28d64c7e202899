//! Runs every command of `abidectl` against three nodes under load: its effect, its output as text and as JSON, and its
//! errors with their exit codes.

#![allow(clippy::too_many_lines, reason = "tests")]

mod advice;
mod logs;
mod metadata;
mod nodes;
mod partitions;
mod snapshots;
mod survival;

use std::collections::BTreeMap;

use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Cluster, CommandLine, Load, Options};
use serde_json::Value;

/// Starts three nodes with six partitions and additional `config`. Clients use the first `ingresses` nodes.
async fn under_load(ingresses: usize, config: &str) -> UnderLoad {
    let config = format!("default-num-partitions = 6\n{config}");
    let options = Options::default().with_config(config);
    let load = Load { ingresses: Some(ingresses), clients: 2, progress: 30, ..Load::default() };
    UnderLoad::with(Cluster::prepare(3, options), load).await
}

/// The id of each node by its name. Ids depend on the order in which the nodes joined.
async fn ids(cluster: &Cluster) -> BTreeMap<String, String> {
    let rows = cluster.operator("nodes list").await;
    let pairs = rows.iter().map(|row| (text(&row["name"]), text(&row["node"])));
    pairs.collect()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().unwrap().iter().map(text).collect()
}

/// Runs a read-only command with text and with JSON output. Returns the JSON objects.
async fn shows(cluster: &Cluster, arguments: impl CommandLine) -> Vec<Value> {
    let shown = cluster.tool(1, arguments).await;
    assert_eq!(shown.code, Some(0), "{arguments:?}: {}", shown.stderr);
    assert!(!shown.stdout.is_empty(), "{arguments:?} printed nothing");
    assert!(!shown.stdout.starts_with('{'), "{arguments:?}: {}", shown.stdout);
    cluster.operator(arguments).await
}

/// Checks that a command fails with an exit code and an error that contains `words`, with and without `--json`.
async fn rejects(cluster: &Cluster, arguments: impl CommandLine, code: i32, words: &str) {
    for json in [false, true] {
        let mut arguments = arguments.words();
        arguments.extend(json.then_some("--json"));
        let output = cluster.tool(0, &arguments).await;
        assert_eq!(output.code, Some(code), "{arguments:?}: {output:?}");
        assert!(output.stderr.contains(words), "{arguments:?} did not print '{words}': {}", output.stderr);
        assert_eq!(output.stdout, "", "{arguments:?}");
        assert!(output.stderr.contains("error:"), "{arguments:?}: {}", output.stderr);
    }
}

/// Like [`rejects`], for each line of `cases`: `ARGUMENTS => CODE: WORDS`.
async fn rejects_all(cluster: &Cluster, cases: &str) {
    for case in cases.lines() {
        let (arguments, expected) = case.split_once(" => ").unwrap();
        let (code, words) = expected.split_once(": ").unwrap();
        rejects(cluster, arguments, code.parse().unwrap(), words).await;
    }
}

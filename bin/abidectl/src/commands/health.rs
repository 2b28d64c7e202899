//! `abidectl health`: whether one node is ready, for health checks of containers and supervisors.

use serde_json::Value;

use crate::client::Node;
use crate::failure::Failure;
use crate::output::json_lines;

/// The components in the report, with their names.
const PARTS: [(&str, &str); 4] = [
    ("admin_status", "admin API"),
    ("worker_status", "worker"),
    ("log_server_status", "log server"),
    ("metadata_server_status", "metadata server"),
];

pub(crate) async fn check(node: &Node, json: bool) -> Result<String, Failure> {
    let report = node.health().await?;
    if report["ready"] != true {
        let reason = text(&report, "unready_reason").to_owned();
        return Err(Failure::NotReady { address: node.address().to_owned(), reason });
    }
    Ok(if json { json_lines([report]) } else { describe(&report) })
}

fn describe(report: &Value) -> String {
    let mut line = format!("{} is {}", text(report, "node_name"), text(report, "status"));
    for (key, part) in PARTS {
        let status = text(report, key);
        if !status.is_empty() {
            line.push_str(&format!(", {part} {status}"));
        }
    }
    line.push('\n');
    line
}

fn text<'a>(report: &'a Value, key: &str) -> &'a str {
    report[key].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use serde_json::json;

    #[test]
    fn the_line_shows_the_components_of_the_node() {
        let report = json!({
            "status": "Alive", "node_name": "node1",
            "worker_status": "Ready", "log_server_status": "DiskFull",
        });
        expect![[r#"
            node1 is Alive, worker Ready, log server DiskFull
        "#]]
        .assert_eq(&describe(&report));
    }
}

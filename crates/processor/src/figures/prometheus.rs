//! Writes the totals of handlers as metrics. The recorder cannot hold them, because it never forgets a series.

use abide_partition_client::figures::{BUCKETS_MS, Period};

use super::series::Names;

const COMPLETIONS: &str = "abide_handler_completions_total";
const FAILED_ATTEMPTS: &str = "abide_handler_failed_attempts_total";
const DURATION: &str = "abide_handler_duration_seconds";

/// The names of services and handlers have no character that needs an escape.
pub(super) fn write(totals: &[(Names, Period)], of_node: &str) -> String {
    if totals.is_empty() {
        return String::new();
    }
    let head = |name: &str, kind: &str, help: &str| {
        format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
    };
    let mut completions = head(
        COMPLETIONS,
        "counter",
        "Completed invocations by outcome: succeeded or failed.",
    );
    let mut attempts = head(FAILED_ATTEMPTS, "counter", "Failed attempts.");
    let mut durations = head(
        DURATION,
        "histogram",
        "Time from when an invocation was due until it completed.",
    );
    for ((service, handler, deployment), total) in totals {
        let deployment = deployment.map(|id| id.to_string()).unwrap_or_default();
        let labels = format!(
            "{of_node},service=\"{service}\",handler=\"{handler}\",deployment=\"{deployment}\""
        );
        for (outcome, count) in [("succeeded", total.succeeded), ("failed", total.failed)] {
            completions += &format!("{COMPLETIONS}{{{labels},outcome=\"{outcome}\"}} {count}\n");
        }
        attempts += &format!("{FAILED_ATTEMPTS}{{{labels}}} {}\n", total.failed_attempts);
        let limits = BUCKETS_MS
            .iter()
            .map(|limit| (*limit as f64 / 1000.0).to_string());
        let mut count = 0;
        for (bucket, limit) in limits.chain(["+Inf".to_owned()]).enumerate() {
            count += total.durations.get(bucket).unwrap_or(&0);
            durations += &format!("{DURATION}_bucket{{{labels},le=\"{limit}\"}} {count}\n");
        }
        durations += &format!(
            "{DURATION}_sum{{{labels}}} {}\n",
            total.millis as f64 / 1000.0
        );
        durations += &format!("{DURATION}_count{{{labels}}} {count}\n");
    }
    [completions, attempts, durations, String::new()].join("\n")
}

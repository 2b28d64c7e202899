//! Writes the totals of handlers in the text format of Prometheus.
//!
//! The recorder of the other metrics cannot hold them, because it never forgets a series.

use std::collections::BTreeSet;

use abide_schema::Schema;

use crate::report::{BUCKETS_MS, Period};
use crate::series::Names;

const COMPLETIONS: &str = "abide_handler_completions_total";
const FAILURES: &str = "abide_handler_failures_total";
const DURATION: &str = "abide_handler_duration_seconds";

/// A metric with one value for each series: its name, its help text, and the function that reads the value.
type Plain = (&'static str, &'static str, fn(&Period) -> u64);

const PLAIN: [Plain; 9] = [
    (FAILURES, "Invocations that have failed, without those that were cancelled or killed.", |totals| {
        totals.failed.saturating_sub(totals.cancelled)
    }),
    ("abide_handler_cancellations_total", "Invocations that a cancellation or a kill has ended.", |totals| {
        totals.cancelled
    }),
    ("abide_handler_failed_attempts_total", "Failed attempts.", |totals| totals.failed_attempts),
    ("abide_handler_attempts_total", "Attempts that have reached their service.", |totals| totals.attempts),
    ("abide_handler_replays_total", "Attempts whose journal had more than the input.", |totals| totals.replays),
    ("abide_handler_sent_bytes_total", "Bytes sent to the service.", |totals| totals.sent_bytes),
    ("abide_handler_state_bytes_total", "Bytes of state sent with the start of attempts.", |totals| totals.state_bytes),
    ("abide_handler_replayed_bytes_total", "Bytes of journals sent in replays.", |totals| totals.replayed_bytes),
    ("abide_handler_largest_journal_bytes", "Size of the largest journal since the node has started.", |counts| {
        counts.largest_journal_bytes
    }),
];

/// Writes all metrics, each with the node's labels `of_node`. Label values are not escaped, because the names of
/// services and handlers have no character that needs it.
pub(crate) fn write(totals: &[(Names, Period)], schema: &Schema, of_node: &str) -> String {
    if totals.is_empty() && schema.services().next().is_none() {
        return String::new();
    }
    let head = |name: &str, kind: &str, help: &str| format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
    let mut completions = head(
        COMPLETIONS,
        "counter",
        "Completed invocations by outcome: succeeded or failed. Cancelled and killed ones count as failed.",
    );
    let mut plain =
        PLAIN.map(
            |(name, help, _)| {
                if name.ends_with("_total") { head(name, "counter", help) } else { head(name, "gauge", help) }
            },
        );
    let mut durations = head(DURATION, "histogram", "Time from when an invocation was due until it completed.");
    for (names, total) in totals {
        let labels = labels_of(names, of_node);
        for (outcome, count) in [("succeeded", total.succeeded), ("failed", total.failed)] {
            completions += &format!("{COMPLETIONS}{{{labels},outcome=\"{outcome}\"}} {count}\n");
        }
        for (text, (name, _, value)) in plain.iter_mut().zip(PLAIN) {
            *text += &format!("{name}{{{labels}}} {}\n", value(total));
        }
        let limits = BUCKETS_MS.iter().map(|limit| (*limit as f64 / 1000.0).to_string());
        let mut count = 0;
        for (bucket, limit) in limits.chain(["+Inf".to_owned()]).enumerate() {
            count += total.durations.get(bucket).unwrap_or(&0);
            durations += &format!("{DURATION}_bucket{{{labels},le=\"{limit}\"}} {count}\n");
        }
        durations += &format!("{DURATION}_sum{{{labels}}} {}\n", total.millis as f64 / 1000.0);
        durations += &format!("{DURATION}_count{{{labels}}} {count}\n");
    }
    let [failures, ..] = &mut plain;
    *failures += &before_first_failures(totals, schema, of_node);
    [completions, plain.join("\n"), durations, String::new()].join("\n")
}

/// A zero for each registered handler that has not run yet. A counter that begins at 1 has no increase.
fn before_first_failures(totals: &[(Names, Period)], schema: &Schema, of_node: &str) -> String {
    let counted = BTreeSet::from_iter(totals.iter().map(|(names, _)| names));
    let handlers = schema.services().flat_map(|service| service.handlers());
    let names = handlers.map(|handler| (handler.service.clone(), handler.handler.clone(), Some(handler.deployment)));
    let uncounted = names.filter(|names| !counted.contains(names));
    Vec::from_iter(uncounted.map(|names| format!("{FAILURES}{{{}}} 0\n", labels_of(&names, of_node)))).concat()
}

fn labels_of((service, handler, deployment): &Names, of_node: &str) -> String {
    let deployment = deployment.map(|id| id.to_string()).unwrap_or_default();
    format!("{of_node},service=\"{service}\",handler=\"{handler}\",deployment=\"{deployment}\"")
}

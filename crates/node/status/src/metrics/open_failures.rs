//! The invocations of each handler that wait for a person. Unlike a counter, this gauge shows the first failure too.
//!
//! The text is written again for each scrape, so a handler without such invocations leaves no series.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use abide_processor::{OpenFailures, PartitionStatus};

const NAME: &str = "abide_handler_open_failures";

/// The samples of the partitions that this node leads. Each has the `labels` of the node. The names of services and
/// handlers have no character that needs escaping.
pub(super) fn write<'a>(statuses: impl Iterator<Item = &'a PartitionStatus>, labels: &str) -> String {
    let mut sums = BTreeMap::<_, u64>::new();
    for ((service, handler), open) in statuses.flat_map(|status| status.open_failures.iter()) {
        let OpenFailures { failed, paused } = *open;
        for (state, count) in [("failed", failed), ("paused", paused)] {
            *sums.entry((service, handler, state)).or_default() += count;
        }
    }
    if sums.is_empty() {
        return String::new();
    }
    let mut text = format!("# HELP {NAME} Failed and paused invocations that are incidents.\n# TYPE {NAME} gauge\n");
    for ((service, handler, state), count) in sums {
        // Writing to a string cannot fail.
        let _ = writeln!(text, r#"{NAME}{{{labels},service="{service}",handler="{handler}",state="{state}"}} {count}"#);
    }
    text
}

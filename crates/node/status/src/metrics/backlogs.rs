//! The backlog of each service, from which an autoscaler can size its deployment.
//!
//! The text is written again for each scrape, so a service without a backlog, such as a deleted one, leaves no series.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use abide_processor::{Backlog, PartitionStatus};
use metrics_exporter_prometheus::formatting::sanitize_label_value;

const NAME: &str = "abide_service_backlog";

/// The samples of the partitions that this node leads. Each has the `labels` of the node.
pub(super) fn write<'a>(statuses: impl Iterator<Item = &'a PartitionStatus>, labels: &str) -> String {
    let mut sums = BTreeMap::<_, u64>::new();
    for (service, backlog) in statuses.flat_map(|status| status.backlogs.iter()) {
        let Backlog { ready, retrying, running } = *backlog;
        for (state, count) in [("ready", ready), ("retrying", retrying), ("running", running)] {
            *sums.entry((service, state)).or_default() += count;
        }
    }
    if sums.is_empty() {
        return String::new();
    }
    let mut text = format!("# HELP {NAME} Invocations that need their service.\n# TYPE {NAME} gauge\n");
    for ((service, state), count) in sums {
        let service = sanitize_label_value(service);
        // Writing to a string cannot fail.
        let _ = writeln!(text, r#"{NAME}{{{labels},service="{service}",state="{state}"}} {count}"#);
    }
    text
}

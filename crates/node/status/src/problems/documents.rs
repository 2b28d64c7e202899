//! Announces the limit on the deployments and on the rules, long before it refuses a change.

use abide_metadata::DOCUMENT_BYTES_MAX;
use abide_rpc::proto::cluster::ClusterStatus;

use super::report::{Report, Severity};

/// From this share of the limit on, the status has a notice.
const NOTICE_PERCENT: u64 = 50;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    for (code, content, bytes, advice) in [
        ("deployments-near-limit", "deployments", cluster.schema_bytes, "run `abide deployments prune`"),
        ("rules-near-limit", "rules", cluster.rules_bytes, "remove rules with `abide limits delete`"),
    ] {
        let percent = bytes * 100 / DOCUMENT_BYTES_MAX as u64;
        if percent >= NOTICE_PERCENT {
            let limit = DOCUMENT_BYTES_MAX >> 20;
            let message =
                format!("the {content} use {percent}% of their {limit} MiB; beyond that, new ones are refused");
            let values = report.add(Severity::Notice, code, vec!["cluster".to_owned()], message, advice);
            values.with("percent", &percent.to_string());
        }
    }
}

//! Reads a survey of the metadata servers.

use abide_rpc::proto::recovery::{MetadataHolding, MetadataSurvey};

/// The state of a recovery of the metadata that was ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetadataOutcome {
    /// The server has not restarted yet.
    Pending,
    /// The server is the only voter.
    Recovered,
    /// A majority has returned first, so the server ignores the order.
    Skipped,
}

/// The server with the latest metadata. `None` if no server that answers has any.
pub fn best_server(survey: &MetadataSurvey) -> Option<&MetadataHolding> {
    let mut current = survey.servers.iter().filter(|server| !is_abandoned(server, &survey.servers));
    current.find(|server| server.node != 0 && server.node == survey.best)
}

/// Whether one of `servers` belongs to a cluster that was recovered without `server`.
pub fn is_abandoned(server: &MetadataHolding, servers: &[MetadataHolding]) -> bool {
    servers.iter().any(|other| other.former.contains(&server.fingerprint))
}

/// What has become of the order to recover the cluster from `confirmed`, under the new `fingerprint`.
pub(crate) fn metadata_outcome(
    survey: &MetadataSurvey,
    confirmed: &MetadataHolding,
    fingerprint: u64,
) -> MetadataOutcome {
    let Some(server) =
        survey.servers.iter().find(|server| server.node == confirmed.node && server.name == confirmed.name)
    else {
        return MetadataOutcome::Pending;
    };
    if server.fingerprint == fingerprint {
        return MetadataOutcome::Recovered;
    }
    // The server skips the recovery if an entry after the confirmed one is committed.
    let then = confirmed.last.unwrap_or_default();
    let now = server.last.unwrap_or_default();
    let committed = server.committed.max(server.applied);
    let is_skipped = committed > then.index || (now.term > then.term && committed >= now.index);
    if is_skipped { MetadataOutcome::Skipped } else { MetadataOutcome::Pending }
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::recovery::LogPosition;

    use super::*;

    fn server(fingerprint: u64, term: u64, index: u64, committed: u64) -> MetadataHolding {
        let last = Some(LogPosition { term, node: 1, index });
        MetadataHolding { node: 3, fingerprint, last, committed, applied: 100, ..MetadataHolding::default() }
    }

    #[test]
    fn a_skipped_recovery_is_reported_without_waiting() {
        let outcome = |now| {
            let survey = MetadataSurvey { servers: vec![MetadataHolding::default(), now], ..MetadataSurvey::default() };
            metadata_outcome(&survey, &server(0xabc, 4, 118, 117), 0xdef)
        };
        assert_eq!(outcome(server(0xdef, 5, 120, 120)), MetadataOutcome::Recovered);
        assert_eq!(outcome(server(0xabc, 4, 118, 118)), MetadataOutcome::Pending);
        assert_eq!(outcome(server(0xabc, 4, 119, 118)), MetadataOutcome::Pending);
        assert_eq!(outcome(server(0xabc, 5, 119, 117)), MetadataOutcome::Pending);
        assert_eq!(outcome(server(0xabc, 4, 120, 119)), MetadataOutcome::Skipped);
        // A new leader has replaced the confirmed entry.
        assert_eq!(outcome(server(0xabc, 5, 118, 118)), MetadataOutcome::Skipped);
    }
}

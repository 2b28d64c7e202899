//! Shows and changes the cluster's replication settings.
//!
//! Start at [`show`] and [`change`]. Both list the partitions that do not match the settings yet.

use std::collections::BTreeSet;

use abide_metadata::{ClusterDocument, Metadata, PartitionTable, Replication, Txn};
use abide_rpc::proto::operations::{self as wire, ClusterConfig, SetConfig, SetConfigReply};
use abide_types::PartitionId;

use super::cluster_snapshot::ClusterSnapshot;
use super::commit;
use super::error::OperationError;

/// The maximum number of replicas. More cost throughput without a practical gain in safety.
const MAX_REPLICAS: u32 = 17;

/// The settings, the partitions that do not match them yet, and the reasons.
pub(crate) fn show(cluster: &ClusterSnapshot) -> ClusterConfig {
    describe(cluster, &cluster.document)
}

fn describe(cluster: &ClusterSnapshot, document: &ClusterDocument) -> ClusterConfig {
    ClusterConfig {
        cluster_name: document.name.clone(),
        partitions: document.partitions.into(),
        replication: Some(to_wire(document.replication)),
        state_machine: document.state_machine_in_force(),
        features: document.features.iter().cloned().collect(),
        unreconciled: unreconciled(cluster, document.replication),
        problems: problems(cluster, document.replication),
        version: document.version,
    }
}

/// Checks and makes a change. A dry run only returns the settings before and after it.
pub(crate) async fn change(
    cluster: &ClusterSnapshot,
    metadata: &Metadata,
    request: &SetConfig,
) -> Result<SetConfigReply, OperationError> {
    let wanted = request
        .replication
        .as_ref()
        .ok_or(OperationError::Missing("a change"))?;
    let wanted = from_wire(wanted)?;
    check(cluster, wanted)?;
    let before = ClusterDocument::clone(&cluster.document);
    let mut after = before.clone();
    after.replication = wanted;
    if !request.dry_run {
        after = replace(metadata, wanted, request.expected_version).await?;
    }
    Ok(SetConfigReply {
        before: Some(describe(cluster, &before)),
        after: Some(describe(cluster, &after)),
        notes: notes(before.replication, wanted),
    })
}

async fn replace(
    metadata: &Metadata,
    wanted: Replication,
    expected: u64,
) -> Result<ClusterDocument, OperationError> {
    for _ in 0..commit::MAX_ATTEMPTS {
        let mut document: ClusterDocument = commit::load(metadata).await?;
        if expected != 0 && document.version != expected {
            return Err(OperationError::Version {
                key: "cluster".to_owned(),
                expected,
                actual: document.version,
            });
        }
        if document.replication == wanted {
            return Ok(document);
        }
        let mut table: PartitionTable = commit::load(metadata).await?;
        // Entries of earlier versions use the configured quorum. Store the old value in them before it changes.
        for entry in table.partitions.values_mut() {
            let quorum = entry.quorum(document.replication);
            entry.write_quorum = u8::try_from(quorum).unwrap_or(u8::MAX);
        }
        document.replication = wanted;
        let txn = Txn::new().replace(&document).replace(&table);
        if commit::commit(metadata, txn).await? {
            return commit::load(metadata).await;
        }
    }
    Err(OperationError::Contended)
}

fn check(cluster: &ClusterSnapshot, wanted: Replication) -> Result<(), OperationError> {
    let nodes = cluster.replica_nodes().count();
    let quorum = u32::from(wanted.write_quorum);
    if usize::from(wanted.write_quorum) > nodes {
        return Err(OperationError::TooFewNodesForQuorum { nodes, quorum });
    }
    Ok(())
}

fn from_wire(wanted: &wire::Replication) -> Result<Replication, OperationError> {
    let invalid = |field, value, rule: String| Err(OperationError::Invalid { field, value, rule });
    let &wire::Replication {
        replicas,
        write_quorum,
        zones,
        regions,
    } = wanted;
    if replicas > MAX_REPLICAS {
        let rule = format!("the maximum is {MAX_REPLICAS}");
        return invalid("number of replicas", replicas, rule);
    }
    if replicas > 0 && write_quorum > replicas {
        let rule = format!("there are only {replicas} replicas");
        return invalid("write quorum", write_quorum, rule);
    }
    if replicas == 0 && write_quorum > 0 {
        return invalid(
            "write quorum",
            write_quorum,
            "set the number of replicas as well".into(),
        );
    }
    let count = replicas.max(3);
    if zones > count {
        let rule = format!("there are only {count} replicas");
        return invalid("number of zones", zones, rule);
    }
    if regions > count {
        let rule = format!("there are only {count} replicas");
        return invalid("number of regions", regions, rule);
    }
    let small = |number: u32| u8::try_from(number).unwrap_or(u8::MAX);
    Ok(Replication {
        replicas: small(replicas),
        write_quorum: small(write_quorum),
        zones: small(zones),
        regions: small(regions),
    })
}

fn to_wire(replication: Replication) -> wire::Replication {
    wire::Replication {
        replicas: replication.replicas.into(),
        write_quorum: replication.write_quorum.into(),
        zones: replication.zones.into(),
        regions: replication.regions.into(),
    }
}

/// The configured number of replicas, and the number that the current nodes allow.
fn replica_counts(cluster: &ClusterSnapshot, replication: Replication) -> (usize, usize) {
    let nodes = cluster.replica_nodes().count();
    let wanted = match usize::from(replication.replicas) {
        0 => 3,
        replicas => replicas,
    };
    (wanted, wanted.min(nodes))
}

/// The partitions that do not match the settings yet.
fn unreconciled(cluster: &ClusterSnapshot, replication: Replication) -> Vec<u32> {
    let (_, count) = replica_counts(cluster, replication);
    let quorum = replication.quorum_of(count);
    let partitions = (0..cluster.document.partitions).map(PartitionId);
    let open = partitions.filter(|partition| {
        let Some(entry) = cluster.table.partitions.get(partition) else {
            return true;
        };
        let settled = entry.next.is_empty()
            && entry.replicas.len() == count
            && entry.quorum(replication) == quorum;
        !settled || spread_problem(cluster, replication, entry.replicas.iter().copied()).is_some()
    });
    open.map(|partition| partition.0.into()).collect()
}

/// Whether the replicas of a partition are in too few regions or zones.
fn spread_problem(
    cluster: &ClusterSnapshot,
    replication: Replication,
    replicas: impl Iterator<Item = abide_types::NodeId> + Clone,
) -> Option<&'static str> {
    let places = |place: fn(&str) -> &str| {
        let located = replicas.clone().filter_map(|node| {
            let location = cluster.nodes.get(node)?.location.as_str();
            (!location.is_empty()).then(|| place(location))
        });
        located.collect::<BTreeSet<_>>().len()
    };
    if places(region) < usize::from(replication.regions) {
        return Some("regions");
    }
    (places(zone) < usize::from(replication.zones)).then_some("zones")
}

fn problems(cluster: &ClusterSnapshot, replication: Replication) -> Vec<String> {
    let mut problems = Vec::new();
    let (wanted, count) = replica_counts(cluster, replication);
    if replication.replicas > 0 && count < wanted {
        problems.push(format!(
            "Only {count} nodes can hold replicas, so each partition has {count} replicas instead of {wanted}. Start more nodes with the roles worker and log-server."
        ));
    }
    let places = |place: fn(&str) -> &str| {
        let located = cluster
            .replica_nodes()
            .map(|(_, entry)| entry.location.as_str())
            .filter(|location| !location.is_empty());
        located.map(place).collect::<BTreeSet<_>>().len()
    };
    let spreads = [
        ("regions", usize::from(replication.regions), places(region)),
        ("zones", usize::from(replication.zones), places(zone)),
    ];
    for (what, wanted, there) in spreads {
        if there < wanted {
            problems.push(format!(
                "Replicas should be in {wanted} {what}, but the nodes are in {there}. Set `location` to region.zone on each node, or start nodes in other {what}."
            ));
        }
    }
    problems
}

fn notes(before: Replication, after: Replication) -> Vec<String> {
    let mut notes = Vec::new();
    if before == after {
        return notes;
    }
    if after.replicas > before.replicas {
        notes.push("The cluster adds replicas while it serves requests. `abidectl config get` shows the progress.".to_owned());
    }
    if after.replicas < before.replicas && after.replicas > 0 {
        notes.push("The cluster removes extra replicas when the others have caught up.".to_owned());
    }
    if after.write_quorum == 1 {
        notes.push(
            "With a write quorum of 1, a lost disk can lose acknowledged records.".to_owned(),
        );
    }
    notes
}

fn region(location: &str) -> &str {
    location.split('.').next().unwrap_or_default()
}

fn zone(location: &str) -> &str {
    location
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn parsed(numbers: [u32; 4]) -> Result<Replication, String> {
        let [replicas, write_quorum, zones, regions] = numbers;
        from_wire(&wire::Replication {
            replicas,
            write_quorum,
            zones,
            regions,
        })
        .map_err(|error| error.to_string())
    }

    #[test]
    fn impossible_settings_are_rejected_with_the_rule() {
        assert!(parsed([3, 2, 2, 0]).is_ok());
        assert!(parsed([0, 0, 0, 0]).is_ok());
        assert_eq!(
            parsed([18, 2, 0, 0]).unwrap_err(),
            "invalid number of replicas 18: the maximum is 17"
        );
        assert_eq!(
            parsed([3, 4, 0, 0]).unwrap_err(),
            "invalid write quorum 4: there are only 3 replicas"
        );
        assert_eq!(
            parsed([3, 2, 4, 0]).unwrap_err(),
            "invalid number of zones 4: there are only 3 replicas"
        );
    }
}

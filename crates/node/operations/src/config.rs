//! Shows and changes the cluster's replication settings.
//!
//! Start at [`show`] and [`change`]. Both list the partitions that do not survive yet what the settings promise.
//! `abidectl config set --wait` returns when that list is empty.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_metadata::{Metadata, Replication};
use abide_node_status::survival::{Forecast, Layout};
use abide_rpc::proto::operations::{self as wire, ClusterConfig, SetConfig, SetConfigReply};
use abide_types::PartitionId;

use super::cluster_snapshot::ClusterSnapshot;
use super::commit::{self, Planned};
use super::effects::{Effects, check_confirmed};
use super::error::OperationError;
use super::wording::{list_nodes, list_partitions};

/// The maximum number of replicas. More cost throughput without a practical gain in safety.
const MAX_REPLICAS: u32 = 17;

/// The settings, the partitions that do not match them yet, and the reasons.
pub(crate) fn show(cluster: &ClusterSnapshot) -> ClusterConfig {
    let document = &cluster.document;
    let layout = cluster.layout();
    let unreconciled = unreconciled(cluster, &layout);
    let mut problems = problems(cluster, &layout);
    problems.extend(missing_nodes(cluster, &layout, &unreconciled));
    problems.extend(frozen_placements(cluster, &unreconciled));
    ClusterConfig {
        cluster_name: document.name.clone(),
        partitions: document.partitions.into(),
        replication: Some(to_wire(document.replication)),
        state_machine: document.state_machine_in_force(),
        features: document.features.iter().cloned().collect(),
        unreconciled: unreconciled.iter().map(|partition| partition.0.into()).collect(),
        problems,
        version: document.version,
    }
}

/// Checks and makes a change. A dry run only returns the settings before and after it.
pub(crate) async fn change(
    cluster: &ClusterSnapshot,
    metadata: &Metadata,
    request: &SetConfig,
) -> Result<SetConfigReply, OperationError> {
    // The client may have read the expected version from a node whose view is ahead of this one.
    commit::wait_for_view(metadata, request.expected_version).await;
    let cluster = &cluster.with_view(&metadata.view());
    let mut reply = commit::apply(cluster, metadata, |cluster| plan(cluster, request)).await?;
    if !request.dry_run {
        // The committed document has a new version.
        reply.after = Some(show(&cluster.with_view(&metadata.view())));
    }
    Ok(reply)
}

fn plan(cluster: &ClusterSnapshot, request: &SetConfig) -> Result<Planned<SetConfigReply>, OperationError> {
    let wanted = request.replication.as_ref();
    let wanted = from_wire(wanted.ok_or(OperationError::Missing("a change"))?)?;
    check(cluster, wanted)?;
    let expected = request.expected_version;
    let actual = cluster.document.version;
    if !request.dry_run && expected != 0 && expected != actual {
        let key = "cluster".to_owned();
        return Err(OperationError::Version { key, expected, actual });
    }
    let current = cluster.document.replication;
    let mut after = cluster.clone();
    Arc::make_mut(&mut after.document).replication = wanted;
    // A stored entry without a quorum uses the configured one. Store the old value in it before it changes.
    for entry in Arc::make_mut(&mut after.table).partitions.values_mut() {
        entry.write_quorum = u8::try_from(entry.quorum(current)).unwrap_or(u8::MAX);
    }
    let mut notes = notes(current, wanted);
    let effects = Effects::of(cluster, &after);
    notes.extend(effects.check_space(true)?);
    let warnings = effects.check()?;
    check_confirmed(&warnings, request.confirmed.as_ref())?;
    notes.extend(warnings);
    let reply = SetConfigReply { before: Some(show(cluster)), after: Some(show(&after)), notes };
    let after = (!request.dry_run && current != wanted).then_some(after);
    Ok(Planned { reply, after })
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
    let &wire::Replication { replicas, write_quorum, zones, regions } = wanted;
    if replicas > MAX_REPLICAS {
        let rule = format!("the maximum is {MAX_REPLICAS}");
        return invalid("number of replicas", replicas, rule);
    }
    if replicas > 0 && write_quorum > replicas {
        let rule = format!("there are only {replicas} replicas");
        return invalid("write quorum", write_quorum, rule);
    }
    if replicas == 0 && write_quorum > 0 {
        return invalid("write quorum", write_quorum, "set the number of replicas as well".into());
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

/// The partitions that do not survive yet what the settings promise.
///
/// The placement alone does not show that. Each replica must have a complete copy on its disk, the segment with the new
/// write quorum must exist, and the metadata plane must have the voters that a failover needs.
fn unreconciled(cluster: &ClusterSnapshot, layout: &Layout) -> Vec<PartitionId> {
    let replication = cluster.document.replication;
    let (_, count) = replica_counts(cluster, replication);
    let survival = layout.survival();
    let possible = cluster.forecast(Forecast::of_voters).layout.survival();
    let metadata = survival.metadata.tolerance;
    let possible = possible.metadata.tolerance;
    let is_reconciled = |id: &PartitionId| {
        let entry = cluster.table.partitions.get(id)?;
        let judged = survival.partitions.get(id)?;
        let spread = layout.spread(entry.replicas.iter().copied());
        let promised = judged.verdict.tolerance.and(possible);
        Some(
            entry.next.is_empty()
                && entry.replicas.len() == count
                && entry.quorum(replication) == replication.quorum_of(count)
                && usize::from(replication.zones) <= spread.zones
                && usize::from(replication.regions) <= spread.regions
                && cluster.chains.get(id)?.epoch() == entry.epoch
                && judged.flushed_copies == count
                && promised.and(metadata) == promised,
        )
    };
    let partitions = (0..cluster.document.partitions).map(PartitionId);
    partitions.filter(|id| is_reconciled(id) != Some(true)).collect()
}

/// Names the nodes whose return the `unreconciled` partitions wait for.
fn missing_nodes(cluster: &ClusterSnapshot, layout: &Layout, unreconciled: &[PartitionId]) -> Option<String> {
    let mut nodes = BTreeSet::new();
    let mut partitions = BTreeSet::new();
    for id in unreconciled {
        let entry = cluster.table.partitions.get(id).into_iter();
        let replicas = entry.flat_map(|entry| entry.replicas.iter().chain(&entry.next));
        for node in replicas.filter(|node| !layout.answers(**node)) {
            nodes.insert(*node);
            partitions.insert(*id);
        }
    }
    (!nodes.is_empty()).then(|| {
        let partitions = list_partitions(partitions);
        let nodes = list_nodes(nodes);
        format!("Replicas of {partitions} are on nodes that do not answer: {nodes}. Start or remove these nodes.")
    })
}

/// Names the `unreconciled` partitions whose replicas the controller may not change.
fn frozen_placements(cluster: &ClusterSnapshot, unreconciled: &[PartitionId]) -> Option<String> {
    let is_frozen = |id: &PartitionId| {
        let rule = cluster.rules.partitions.get(id);
        rule.is_some_and(|rule| rule.placement_frozen.is_some())
    };
    let frozen: Vec<PartitionId> = unreconciled.iter().copied().filter(is_frozen).collect();
    (!frozen.is_empty()).then(|| {
        let numbers: Vec<String> = frozen.iter().map(PartitionId::to_string).collect();
        format!(
            "The placement of {} is frozen. Run `abidectl partitions placement unfreeze {}`.",
            list_partitions(frozen),
            numbers.join(" ")
        )
    })
}

fn problems(cluster: &ClusterSnapshot, layout: &Layout) -> Vec<String> {
    let replication = cluster.document.replication;
    let mut problems = Vec::new();
    let (wanted, count) = replica_counts(cluster, replication);
    if replication.replicas > 0 && count < wanted {
        problems.push(format!(
            "Only {count} nodes can hold replicas, so each partition has {count} replicas instead of {wanted}. \
             Start more nodes with the roles worker and log-server."
        ));
    }
    let available = layout.spread(cluster.replica_nodes().map(|(node, _)| node));
    let spreads = [
        ("regions", usize::from(replication.regions), available.regions),
        ("zones", usize::from(replication.zones), available.zones),
    ];
    for (what, wanted, there) in spreads {
        if there < wanted {
            problems.push(format!(
                "Replicas should be in {wanted} {what}, but the nodes are in {there}. \
                 Set `location` to region.zone on each node, or start nodes in other {what}."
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
        notes.push(
            "The cluster adds replicas while it serves requests. `abidectl config get` shows the progress.".to_owned(),
        );
    }
    if after.replicas < before.replicas && after.replicas > 0 {
        notes.push("The cluster removes extra replicas when the others have caught up.".to_owned());
    }
    if after.write_quorum == 1 {
        notes.push("With a write quorum of 1, a lost disk can lose acknowledged records.".to_owned());
    }
    notes
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::samples::{cluster, kill, place, set_progress, set_replication, set_voters};

    /// The notes or the error of a change to `replicas` and `write_quorum`.
    fn set(cluster: &ClusterSnapshot, replicas: u32, write_quorum: u32) -> String {
        let request = SetConfig {
            confirmed: None,
            replication: Some(wire::Replication { replicas, write_quorum, ..wire::Replication::default() }),
            ..SetConfig::default()
        };
        plan(cluster, &request).map_or_else(|error| error.to_string(), |plan| plan.reply.notes.join("\n"))
    }

    #[test]
    fn a_partition_is_reconciled_when_all_copies_are_on_their_disks() {
        let mut cluster = cluster(3);
        place(&mut cluster, &[1, 2, 3], &[(1, &[1]), (2, &[1, 2, 3])]);
        assert_eq!(show(&cluster).unreconciled, [0; 0]);
        // The records up to 19 are only in the log of N1.
        for (applied, durable, left) in [(12, 12, 1), (999, 12, 1), (999, 19, 0)] {
            set_progress(&mut cluster, 3, applied, durable);
            assert_eq!(show(&cluster).unreconciled.len(), left, "{applied} {durable}");
        }
        kill(&mut cluster, 2);
        let shown = show(&cluster);
        assert_eq!(shown.unreconciled, [0]);
        assert!(shown.problems[0].contains("nodes that do not answer: N2."));
    }

    #[test]
    fn a_frozen_placement_is_named_if_it_differs_from_the_settings() {
        let mut cluster = cluster(3);
        let rules = &mut Arc::make_mut(&mut cluster.rules).partitions;
        rules.entry(PartitionId(0)).or_default().placement_frozen = Some("audit".to_owned());
        assert_eq!(show(&cluster).problems, [""; 0]);
        place(&mut cluster, &[1], &[(1, &[1])]);
        assert!(show(&cluster).problems[0].contains("placement unfreeze 0`"));
    }

    #[test]
    fn a_partition_is_not_reconciled_before_its_new_segment_and_the_metadata_voters_exist() {
        let mut cluster = cluster(3);
        set_voters(&mut cluster, &[1]);
        assert_eq!(show(&cluster).unreconciled, [0]);
        cluster.voters_max = 1;
        assert_eq!(show(&cluster).unreconciled, [0; 0]);
        for entry in Arc::make_mut(&mut cluster.table).partitions.values_mut() {
            entry.epoch = entry.epoch.next();
        }
        assert_eq!(show(&cluster).unreconciled, [0]);
    }

    #[test]
    fn a_change_warns_before_it_lowers_the_tolerance_and_never_stops_a_partition() {
        let mut cluster = cluster(3);
        let warning = "Warning: partition 0 will survive the failure of 0 nodes instead of 1.";
        assert_eq!(set(&cluster, 3, 3), warning);
        // With a quorum of one, a takeover needs all replicas.
        assert!(set(&cluster, 3, 1).ends_with(warning));
        kill(&mut cluster, 3);
        assert!(set(&cluster, 3, 3).starts_with("the change would stop partition 0,"));
    }

    #[test]
    fn more_replicas_need_no_warning() {
        let mut cluster = cluster(3);
        set_replication(&mut cluster, 1, 1);
        place(&mut cluster, &[1], &[(1, &[1])]);
        assert!(set(&cluster, 3, 2).ends_with("shows the progress."));
    }

    fn parsed(numbers: [u32; 4]) -> Result<Replication, String> {
        let [replicas, write_quorum, zones, regions] = numbers;
        from_wire(&wire::Replication { replicas, write_quorum, zones, regions }).map_err(|error| error.to_string())
    }

    #[test]
    fn impossible_settings_are_rejected_with_the_rule() {
        assert!(parsed([3, 2, 2, 0]).is_ok());
        assert!(parsed([0, 0, 0, 0]).is_ok());
        assert_eq!(parsed([18, 2, 0, 0]).unwrap_err(), "invalid number of replicas 18: the maximum is 17");
        assert_eq!(parsed([3, 4, 0, 0]).unwrap_err(), "invalid write quorum 4: there are only 3 replicas");
        assert_eq!(parsed([3, 2, 4, 0]).unwrap_err(), "invalid number of zones 4: there are only 3 replicas");
    }
}

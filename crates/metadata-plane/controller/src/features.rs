//! Enables the state machine versions and features that all members support, and finalizes upgrades after their time.
//!
//! A version or feature is never disabled, because logs and stores contain data that depends on it. A program that does
//! not support it can therefore no longer join. A member that has not reported its features supports
//! none. Start at [`due`].

use abide_metadata::{ClusterDocument, Formats, Nodes, Upgrade};
use abide_types::Timestamp;

/// Whether each member supports something that is not enabled. This is cheap enough for each event, unlike [`due`].
pub(crate) fn may_be_due(cluster: &ClusterDocument, nodes: &Nodes) -> bool {
    let mut supports = nodes.members().map(|(_, entry)| &entry.supports);
    supports.all(|supported| {
        cluster.state_machine_in_force() < supported.state_machine || !supported.features.is_subset(&cluster.features)
    })
}

/// Returns both documents as they should be at `now`; `None` if neither changes. The time of an upgrade passes in any
/// case, but it ends in a finalization only if the cluster `is_calm`.
pub(crate) fn due(
    cluster: &ClusterDocument,
    upgrade: &Upgrade,
    nodes: &Nodes,
    now: Timestamp,
    is_calm: bool,
) -> Option<(ClusterDocument, Upgrade)> {
    let mut next = upgrade.clone();
    if !upgrade.waiting(cluster, &Formats::of_members(nodes)).is_empty() {
        let finalize_at = next.observe(nodes, now);
        if finalize_at <= now && is_calm && !upgrade.is_held {
            next.finalize(nodes);
        }
    }
    let enabled = next.enable(cluster, nodes);
    (enabled != *cluster || next != *upgrade).then_some((enabled, next))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_metadata::{NodeEntry, NodeState, Supports};
    use abide_types::{Feature, Generation, NodeId};

    use super::*;

    const OLD: u32 = Feature::FLOOR;
    const NEW: u32 = OLD + 1;

    /// Members with the given support: a version of the state machine, and features as letters.
    fn members(known: &[(u32, &str)]) -> Nodes {
        let mut nodes = Nodes::default();
        for (id, (state_machine, features)) in (1..).zip(known) {
            let entry = NodeEntry {
                name: format!("n{id}"),
                generation: Generation(1),
                address: String::new(),
                ingress_address: None,
                admin_address: None,
                roles: Vec::new(),
                location: String::new(),
                state: NodeState::Active,
                directory: 0,
                never_votes: false,
                is_replaced: false,
                supports: Supports {
                    program: String::new(),
                    state_machine: *state_machine,
                    features: features.chars().map(String::from).collect(),
                },
            };
            nodes.nodes.insert(NodeId(id), entry);
        }
        nodes
    }

    fn finalized(cluster: &ClusterDocument, nodes: &Nodes) -> Option<ClusterDocument> {
        let mut upgrade = Upgrade::default();
        upgrade.finalize(&members(&[(8, "abc")]));
        due(cluster, &upgrade, nodes, Timestamp(0), true).map(|(document, _)| document)
    }

    /// The hour at which two upgraded nodes enable the new version. `event` changes them, and says whether all are alive.
    fn finalized_at(mut upgrade: Upgrade, event: impl Fn(u64, &mut NodeEntry) -> bool) -> Option<u64> {
        let mut cluster = ClusterDocument::default();
        let mut nodes = members(&[(NEW, "a"), (NEW, "a")]);
        (0..100).find(|hour| {
            let is_calm = event(*hour, nodes.nodes.get_mut(&NodeId(2)).unwrap());
            if let Some(next) = due(&cluster, &upgrade, &nodes, Timestamp(hour * 3_600_000), is_calm) {
                (cluster, upgrade) = next;
            }
            assert_eq!(cluster.state_machine, if cluster.features.contains("a") { NEW } else { OLD });
            cluster.state_machine == NEW
        })
    }

    #[test]
    fn an_upgrade_is_finalized_after_a_day_unless_a_node_is_dead_or_it_is_held() {
        let mut upgrade = Upgrade::default();
        assert_eq!(finalized_at(upgrade.clone(), |_, _| true), Some(24));
        assert_eq!(finalized_at(upgrade.clone(), |hour, _| hour >= 30), Some(30));
        upgrade.is_held = true;
        assert_eq!(finalized_at(upgrade, |_, _| true), None);
    }

    #[test]
    fn a_feature_without_a_new_version_also_waits_for_a_day() {
        let released = ClusterDocument { state_machine: 10, ..ClusterDocument::default() };
        let nodes = members(&[(10, "a"), (10, "a")]);
        assert!(may_be_due(&released, &nodes));
        let (waiting, upgrade) = due(&released, &Upgrade::default(), &nodes, Timestamp(0), true).unwrap();
        assert_eq!(waiting, released);
        let (enabled, _) = due(&waiting, &upgrade, &nodes, Timestamp(24 * 3_600_000), true).unwrap();
        assert_eq!(enabled, ClusterDocument { features: ["a".to_owned()].into(), ..released });
    }

    #[test]
    fn a_downgrade_resets_the_time_even_if_it_is_not_seen_and_a_restart_does_not() {
        for (starts, expected) in [(1, 24), (2, 34)] {
            let restart = |hour, node: &mut NodeEntry| {
                node.generation.0 += if hour == 10 { starts } else { 0 };
                true
            };
            assert_eq!(finalized_at(Upgrade::default(), restart), Some(expected));
        }
    }

    #[test]
    fn a_restored_cluster_keeps_the_formats_of_its_backup() {
        let backed_up =
            ClusterDocument { state_machine: NEW, features: ["a".to_owned()].into(), ..ClusterDocument::default() };
        assert_eq!(finalized_at(Upgrade::of_restored(&backed_up), |_, _| true), Some(0));
        assert_eq!(finalized_at(Upgrade::of_restored(&ClusterDocument::default()), |_, _| true), Some(24));
    }

    fn switched(known: &[(u32, &str)]) -> Option<(u32, String)> {
        let next = finalized(&ClusterDocument::default(), &members(known))?;
        let features: Vec<&str> = next.features.iter().map(String::as_str).collect();
        Some((next.state_machine_in_force(), features.concat()))
    }

    #[test]
    fn features_of_all_members_are_enabled() {
        assert_eq!(switched(&[(1, ""), (1, "")]), None);
        assert_eq!(switched(&[(3, "ab"), (2, "bc")]), Some((2, "b".to_owned())));
        assert_eq!(switched(&[(3, "ab"), (3, "c")]), Some((3, String::new())));
    }

    #[test]
    fn members_without_a_report_count_as_the_oldest_version() {
        assert_eq!(switched(&[(3, "a"), (0, "")]), None);
        let mut nodes = members(&[(3, "a"), (0, "")]);
        nodes.nodes.get_mut(&NodeId(2)).unwrap().state = NodeState::Removed;
        let next = finalized(&ClusterDocument::default(), &nodes).unwrap();
        assert_eq!(next.state_machine, 3);
    }

    #[test]
    fn features_are_never_disabled() {
        let cluster =
            ClusterDocument { state_machine: 4, features: ["a".to_owned()].into(), ..ClusterDocument::default() };
        assert_eq!(finalized(&cluster, &members(&[(3, "")])), None);
    }
}

//! Enables state machine versions and features as soon as all members support them.
//!
//! A version or feature is never disabled, because logs and stores contain data that depends on it. A program that does
//! not support it can therefore no longer join. A member that has not reported its features counts as the oldest
//! version. Start at [`due`].

use abide_metadata::{ClusterDocument, Nodes};

/// Returns the cluster document with newly supported features enabled; `None` if there are none.
pub(crate) fn due(cluster: &ClusterDocument, nodes: &Nodes) -> Option<ClusterDocument> {
    let oldest = nodes.members().map(|(_, entry)| entry.supports.state_machine.max(1)).min()?;
    let mut members = nodes.members();
    let (_, first) = members.next()?;
    let mut known = first.supports.features.clone();
    for (_, entry) in members {
        known.retain(|feature| entry.supports.features.contains(feature));
    }
    let mut next = cluster.clone();
    if cluster.state_machine_in_force() < oldest {
        next.state_machine = oldest;
    }
    next.features.extend(known);
    (next != *cluster).then_some(next)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_metadata::{NodeEntry, NodeState, Supports};
    use abide_types::{Generation, NodeId};

    use super::*;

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

    fn switched(known: &[(u32, &str)]) -> Option<(u32, String)> {
        let next = due(&ClusterDocument::default(), &members(known))?;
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
        let next = due(&ClusterDocument::default(), &nodes).unwrap();
        assert_eq!(next.state_machine, 3);
    }

    #[test]
    fn features_are_never_disabled() {
        let cluster =
            ClusterDocument { state_machine: 4, features: ["a".to_owned()].into(), ..ClusterDocument::default() };
        assert_eq!(due(&cluster, &members(&[(3, "")])), None);
    }
}

//! Postpones the finalization of an upgrade, or performs it now. [`Upgrade`] has the rules.

use abide_metadata::{ClusterDocument, Document as _, Metadata, Nodes, Txn, Upgrade};
use abide_rpc::proto::operations::Plan;
use abide_types::{Feature, NodeId};

use super::cluster_snapshot::ClusterSnapshot;
use super::commit;
use super::error::OperationError;
use super::wording::list_nodes;

/// Turns the automatic finalization off, for the current upgrade or else for the next one.
pub(crate) async fn hold(metadata: &Metadata) -> Result<Plan, OperationError> {
    commit::change(metadata, |upgrade: &mut Upgrade| Ok(!std::mem::replace(&mut upgrade.is_held, true))).await?;
    Ok(Plan::default())
}

/// Enables the waiting formats, and ends a hold.
pub(crate) async fn finalize(
    cluster: &ClusterSnapshot,
    metadata: &Metadata,
    dry_run: bool,
) -> Result<Plan, OperationError> {
    for _ in 0..commit::MAX_ATTEMPTS {
        let mut upgrade: Upgrade = commit::load(metadata).await?;
        let document: ClusterDocument = commit::load(metadata).await?;
        let nodes: Nodes = commit::load(metadata).await?;
        let plan = plan(cluster, &upgrade, &document, &nodes)?;
        upgrade.finalize(&nodes);
        let txn =
            Txn::new().expect(Nodes::KEY, nodes.version).replace(&upgrade).replace(&upgrade.enable(&document, &nodes));
        if dry_run || plan.nothing_to_do || commit::commit(metadata, txn).await? {
            return Ok(plan);
        }
    }
    Err(OperationError::Contended)
}

fn plan(
    cluster: &ClusterSnapshot,
    upgrade: &Upgrade,
    document: &ClusterDocument,
    nodes: &Nodes,
) -> Result<Plan, OperationError> {
    let status = abide_node_status::upgrade::status(upgrade, document, nodes);
    if status.waiting.is_empty() {
        let lines = upgrade.is_held.then(|| "The hold on the next upgrade will end.".to_owned());
        return Ok(Plan { lines: Vec::from_iter(lines), nothing_to_do: !upgrade.is_held });
    }
    // A node that is stopped may be about to start the former release.
    let is_missing =
        |node: &NodeId| status.outdated_nodes.contains(&node.0) || !matches!(cluster.statuses.get(node), Some(Ok(_)));
    let missing: Vec<NodeId> = nodes.members().map(|(node, _)| node).filter(is_missing).collect();
    if !missing.is_empty() {
        return Err(OperationError::NotUpgraded { nodes: list_nodes(missing) });
    }
    let enabled = format!("The cluster will enable: {}.", status.waiting.join(", "));
    let lines = vec![enabled, format!("No node can return to release {} afterwards.", Feature::FLOOR_RELEASE)];
    Ok(Plan { lines, nothing_to_do: false })
}

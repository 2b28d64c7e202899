//! Decides whether this node answers an operator who wants to recover the cluster, or another one. Start at [`delegate`].

use abide_clock::timeout;
use abide_metadata::{Channel, MetadataServer};
use abide_node_status::state::NodeState;
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::recovery::{MetadataSurvey, SurveyPartitions};
use tonic::Status;

use super::metadata::{ANSWER_TIMEOUT, client, id, is_other_history, own, survey};
use super::moves;

/// Like [`survey`], for an operator who wants to recover the cluster. Fails if this node waits for another reason than
/// lost servers, because the operator would then see or recover a cluster that this node does not belong to.
pub(crate) async fn survey_for_recovery(state: &NodeState) -> Result<MetadataSurvey, Status> {
    let survey = survey(state).await;
    moves::refuse_recovery(state, &survey).await?;
    match state.server.get().and_then(MetadataServer::quarantine) {
        None => Ok(survey),
        Some(quarantine) => Err(Status::aborted(quarantine.to_string())),
    }
}

/// A node that knows more than this one, if this one has not joined.
///
/// The operator may have reached the empty replacement of a lost node, which asks the best server. That server may
/// have restarted, and cannot join either. It asks a member that still runs, and that knows which nodes have data.
pub(crate) async fn delegate(state: &NodeState) -> Option<RecoveryClient<Channel>> {
    if state.member.get().is_some() {
        return None;
    }
    let survey = survey_for_recovery(state).await.ok()?;
    let best = abide_recovery::best_server(&survey)?;
    if own(state).is_none_or(|own| id(&own) != id(best) || own.fingerprint != best.fingerprint) {
        return client(state, &best.address).await.ok();
    }
    // The members that a copy knows are those of its original.
    let nodes = state.server.get().filter(|_| !survey.quorum && state.pending_move().is_none())?.nodes();
    let addresses = nodes.members().map(|(_, member)| &member.address);
    let addresses = addresses.filter(|address| !is_other_history(state, address));
    let asked: Vec<_> = addresses.map(|address| joined(state, address)).collect();
    futures::future::join_all(asked).await.into_iter().flatten().next()
}

/// A connection to the node at `address`, if it has joined the cluster.
async fn joined(state: &NodeState, address: &str) -> Option<RecoveryClient<Channel>> {
    let mut node = client(state, address).await.ok()?;
    // Only a member answers this request, which names no partition and therefore reads nothing.
    let answer = timeout(ANSWER_TIMEOUT, node.survey_snapshots(SurveyPartitions::default())).await;
    answer.is_ok_and(|answer| answer.is_ok()).then_some(node)
}

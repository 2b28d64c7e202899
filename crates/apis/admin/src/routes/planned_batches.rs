//! The batch operations that ask the planner: repairs, and the order of cancellations and kills.

use std::collections::{BTreeMap, BTreeSet};

use abide_access::{Action, Sender};
use abide_admin_types::invocations::Succeeded;
use abide_inspection::plan::{NoPlan, Planner, Reason};
use abide_partition_client::Stored;
use abide_partition_client::api::{DeploymentChoice, InvocationInfo, RestartOptions};
use abide_types::InvocationId;
use axum::response::Response;
use futures::lock::Mutex;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::invocations::{BATCH_CONCURRENCY, check, each, restart_one};
use super::plans::planner;
use crate::context::Context;
use crate::error::AdminError;

/// Groups invocations in the order in which they have to end. If a partition cannot be read, they form one group, so
/// that those of the other partitions can still be ended.
pub(super) async fn waves(context: &Context, ids: Vec<InvocationId>) -> Vec<Vec<InvocationId>> {
    let (planner, named) = (planner(context, &|_| true), BTreeSet::from_iter(ids.clone()));
    let ranks = async {
        let rows = stream::iter(ids.clone()).map(|id| planner.read(id)).buffered(BATCH_CONCURRENCY);
        let found = rows.try_collect::<Vec<_>>().await?.into_iter().flatten().collect();
        planner.order(found, &|stored: &Stored| named.contains(&stored.info.id)).await
    };
    let (ranks, mut waves) = (ranks.await.unwrap_or_default(), BTreeMap::<_, Vec<_>>::new());
    for id in ids {
        waves.entry(ranks.get(&id)).or_default().push(id);
    }
    waves.into_values().collect()
}

/// Repairs the trees to which the invocations belong, each once. They are planned again, because they may have changed
/// since the client has read its plan.
pub(super) async fn repair(
    context: &Context,
    sender: &Sender,
    ids: Vec<InvocationId>,
    deployment: DeploymentChoice,
) -> Response {
    let may_change = |info: &InvocationInfo| {
        !sender.is_limited(Action::Operate) || sender.may(Action::Operate, info.id, &info.target)
    };
    let (planner, roots) = (&planner(context, &may_change), &Mutex::new(BTreeSet::new()));
    let repaired = each(vec![ids], |id| async move {
        check(context, sender, id).await?;
        let root = match planner.root(&planner.read(id).await?.ok_or(AdminError::InvocationNotFound(id))?).await {
            Err(NoPlan::Obstacle(obstacle)) if obstacle.reason == Reason::Restarted => return Ok(None),
            root => root?,
        };
        if !roots.lock().await.insert(root.info.id) {
            return Ok(None);
        }
        repair_tree(context, planner, root, deployment).await.map(Some)
    });
    repaired.await
}

async fn repair_tree(
    context: &Context,
    planner: &Planner<'_>,
    root: Stored,
    deployment: DeploymentChoice,
) -> Result<Succeeded, AdminError> {
    let old = root.info.id;
    let (tree, mut levels) = (planner.tree(root).await?, BTreeMap::<_, Vec<_>>::new());
    let done =
        Succeeded::Restarted { old_invocation_id: old.to_string(), new_invocation_id: tree[&old].new_id.to_string() };
    for (id, restart) in tree {
        levels.entry(restart.level).or_default().push((id, RestartOptions { deployment, ..restart.options }));
    }
    for level in levels.into_values() {
        let restarts = stream::iter(level).map(|(id, options)| restart_one(context, id, options));
        restarts.buffered(BATCH_CONCURRENCY).try_collect::<Vec<_>>().await?;
    }
    Ok(done)
}

//! The status of the cluster: this node's metadata combined with the statuses that all nodes report.
//!
//! [`current`] asks the nodes and looks for problems; `abidectl status` and the admin API show [`for_clients`].

use abide_metadata::{Upgrade, keys};
use abide_processor::RestoreSource;
use abide_rpc::proto::cluster::{BrokenLink, ClusterStatus, Restored, Tolerance};
use abide_types::{NodeId, PartitionId, Timestamp};

use super::moves;
use super::outline::outline;
use super::problems::report::Severity;
use super::problems::{find, incident_handler, partitions, schedules};
use super::survival::{self, Layout, Survival};
use crate::backup_schedule::{FORKED, Schedule, former_of};
use crate::peer_calls::{self, NodeStatuses};
use crate::state::{Member, NodeState};

/// [`current`] with the problems of schedules. Those take a read of each partition, which the regular checks avoid.
pub async fn for_clients(state: &NodeState, member: &Member, with_load: bool) -> ClusterStatus {
    let mut cluster = current(state, member, with_load).await;
    let serves = cluster.tolerance.is_some_and(|tolerance| tolerance.serves);
    if let Some(processors) = member.processors.get().filter(|_| serves) {
        cluster.problems.extend(schedules::problems(processors).await);
    }
    cluster
}

/// Asks all nodes for their status and adds the tolerance, the moves and the problems that follow from it.
pub async fn current(state: &NodeState, member: &Member, with_load: bool) -> ClusterStatus {
    let statuses = peer_calls::describe_members(member, with_load).await;
    let mut cluster = describe(state, member, statuses);
    let layout = Layout::of(&cluster, &survival::chains(&member.metadata.view()));
    let survival = layout.survival();
    partitions::correct_states(&mut cluster, &layout, &survival);
    cluster.tolerance = Some(tolerance(&survival));
    let status = cluster.clone();
    let rules = member.metadata.view().partition_rules.clone();
    let plan_moves = move || moves::of(&status, &rules);
    cluster.moves = if abide_clock::simulated::is_active() {
        // The simulation has one thread.
        Some(plan_moves())
    } else {
        // Planning all moves of a large cluster takes too long for a thread that runs leaders.
        tokio::task::spawn_blocking(plan_moves).await.ok()
    };
    cluster.problems = find::problems(&cluster, &layout, &survival);
    explain_fork(&mut cluster, member);
    cluster.judged = true;
    let before_notices = cluster.problems.partition_point(|problem| problem.severity != Severity::Notice.name());
    cluster.problems.splice(before_notices..before_notices, incident_handler::problems(&member.metadata.view()));
    cluster
}

/// The status has only the ID and the number of the forked backups. The schedule also knows where they come from.
fn explain_fork(cluster: &mut ClusterStatus, member: &Member) {
    if let Some(problem) = cluster.problems.iter_mut().find(|problem| problem.code == FORKED)
        && let Some(backups) = &cluster.backups
        && let Some(schedule) = Schedule::of(&member.metadata.view())
    {
        schedule.forks.explain(problem, &backups.url);
    }
}

fn tolerance(survival: &Survival) -> Tolerance {
    let tolerance = survival.tolerance();
    Tolerance {
        serves: survival.outage().is_empty(),
        nodes: tolerance.nodes as u32,
        zones: tolerance.zones.map(|zones| zones as u32),
    }
}

/// The status without the tolerance, the moves and the problems.
pub fn describe(state: &NodeState, member: &Member, statuses: NodeStatuses) -> ClusterStatus {
    let view = member.metadata.view();
    let health = member.controller.health().borrow().clone();
    let document = view.cluster.clone().unwrap_or_default();
    let mut cluster = outline(&document, &view.nodes, &view.partition_table, &health, statuses);
    let link_failures = member.fabric.link_failures();
    for node in &mut cluster.nodes {
        node.failure = state.failures.of(NodeId(node.node));
        let link_failure = link_failures.iter().find(|failure| failure.node == node.node);
        if let Some(failure) = link_failure.filter(|_| node.status.is_none()) {
            node.unreachable = format!("{}: {}", node.unreachable, failure.error);
        }
    }
    let local_leader = state.server.get().and_then(|server| *server.leader().borrow());
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let schedule = Schedule::of(&view).unwrap_or_default();
    let origin = RestoreSource::of(&view, PartitionId(0));
    let backed_up_at = schedule.last_backup_at().or(origin.as_ref().map(|origin| origin.snapshot.created_at));
    let bytes_of = |key| view.raw(key).map_or(0, |stored| stored.value.len() as u64);
    ClusterStatus {
        node: member.joined.node.0,
        fingerprint: member.joined.fingerprint,
        metadata_leader: local_leader.map_or(cluster.metadata_leader, |leader| leader.0),
        metadata_version: view.version,
        last_backup_age_ms: backed_up_at.map(|at| now.0.saturating_sub(at)),
        restored: origin.map(|origin| Restored {
            url: origin.url,
            backup: origin.backup,
            lacks_schedule: schedule.is_undecided(),
            former_schedule: former_of(&view),
        }),
        upgrade: Some(crate::upgrade::status(&Upgrade::of(&view), &document, &view.nodes)),
        ending_tokens: crate::credentials::tokens(&view).filter(|token| token.is_ending).collect(),
        expired_tokens: crate::credentials::expired_tokens(&view),
        schema_bytes: bytes_of(keys::SCHEMA),
        rules_bytes: bytes_of(keys::LIMITS),
        backups: schedule.status(now),
        paused: view.raw(keys::PAUSED).is_some(),
        broken_links: member
            .controller
            .connectivity()
            .broken
            .iter()
            .map(|(one, other)| BrokenLink { one: one.0, other: other.0 })
            .collect(),
        ..cluster
    }
}

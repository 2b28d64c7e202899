//! `abidectl nodes drain`, `undrain` and `remove`, and the votes of metadata servers.
//!
//! Start at [`run`]. It shows the plan of the node, asks for confirmation, and makes the change.

use std::time::Duration;

use abide_rpc::NodeMembership;
use abide_rpc::proto::operations::change_node::Change;
use abide_rpc::proto::operations::{ChangeNode, ChangeNodeReply, GetHoldings, Holdings, NodePlan, Obstacle, Plan};
use abide_terminal::note;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cli::{self, Cli};
use crate::client::Node;
use crate::confirm::{Answer, confirm, confirmed};
use crate::failure::Failure;
use crate::output::{count, json_lines, known_node, node};

/// Time between two progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which unchanged progress is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of obstacles to print.
const MAX_OBSTACLES: usize = 8;

/// A change of nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request {
    pub(crate) change: Change,
    pub(crate) force: bool,
    /// Whether new nodes will take the names of the removed ones.
    pub(crate) is_replaced: bool,
    /// How long to wait for a drain.
    pub(crate) wait: Option<Duration>,
}

impl Request {
    pub(crate) fn of(change: Change) -> Self {
        Self { change, force: false, is_replaced: false, wait: None }
    }
}

/// Shows the plan for all nodes, asks for confirmation and makes the change.
pub(crate) async fn run(node: &Node, names: &cli::NodeNames, request: Request, cli: &Cli) -> Result<String, Failure> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let ChangeNodeReply { nodes: parts, effects, .. } = ask(node, &names, request, true, None).await?;
    let shown = confirmed(&effects, cli.yes);
    let (unchanged, due): (Vec<_>, Vec<_>) =
        parts.into_iter().partition(|part| part.plan.as_ref().is_some_and(|plan| plan.nothing_to_do));
    let lines = |part: &NodePlan| part.plan.clone().unwrap_or_default().lines;
    for line in unchanged.iter().flat_map(lines) {
        note!("{line}");
    }
    match request.change {
        // A removal cannot be undone, so each node needs its own confirmation.
        Change::Remove => {
            let mut effects = effects;
            for part in &due {
                let plan = [lines(part), std::mem::take(&mut effects)].concat();
                confirm(&plan, &Answer::Word(part.name.clone()), cli.yes)?;
            }
        }
        _ if due.is_empty() => {}
        _ => {
            let plan: Vec<String> = due.iter().flat_map(lines).chain(effects).collect();
            confirm(&plan, &Answer::Yes, cli.yes)?;
        }
    }
    // Another operator may have changed a node since the plan, so the output follows this reply.
    let applied = if due.is_empty() { due } else { ask(node, &names, request, false, shown).await?.nodes };
    if request.change == Change::Remove {
        return Ok(removed(applied.iter(), cli.json));
    }
    if let Some(limit) = request.wait {
        for name in &names {
            follow(node, name, limit).await?;
        }
    }
    let mut outcomes = Vec::new();
    for name in names {
        // The first node can have been undrained during the wait for the last one.
        outcomes.push(match request.wait {
            Some(limit) => follow(node, name, limit).await?,
            None => holdings(node, name).await?,
        });
    }
    if cli.json {
        return Ok(json_lines(outcomes.iter().map(object)));
    }
    Ok(outcomes.iter().map(|held| format!("{}{}\n", sentence(held), waits(held))).collect())
}

/// Plans or makes the change of all nodes in one request.
async fn ask(
    node: &Node,
    names: &[&str],
    request: Request,
    dry_run: bool,
    confirmed: Option<Plan>,
) -> Result<ChangeNodeReply, Failure> {
    let mut names = names.iter().map(|name| (*name).to_owned());
    let message = ChangeNode {
        node: names.next().unwrap_or_default(),
        further_nodes: names.collect(),
        change: request.change.into(),
        force: request.force,
        dry_run,
        is_replaced: request.is_replaced,
        confirmed,
    };
    node.reply(node.operations().node(message).await)
}

async fn holdings(node: &Node, name: &str) -> Result<Holdings, Failure> {
    let message = GetHoldings { node: name.to_owned() };
    node.reply(node.operations().node_holdings(message).await)
}

/// Reports the progress until the node is drained.
async fn follow(asked: &Node, name: &str, limit: Duration) -> Result<Holdings, Failure> {
    let deadline = Instant::now() + limit;
    let mut reported: Option<(String, Instant)> = None;
    loop {
        let held = holdings(asked, name).await?;
        if held.membership() != NodeMembership::Draining {
            return Err(Failure::Operation {
                detail: format!("the drain was cancelled: {}", sentence(&held)),
                hint: "keep the node running, and check why it was undrained before you drain it again".to_owned(),
                misused: false,
            });
        }
        if is_empty(&held) {
            return Ok(held);
        }
        let now = Instant::now();
        let sentence = sentence(&held);
        if deadline <= now {
            return Err(Failure::TimedOut { seconds: limit.as_secs(), left: sentence + &waits(&held) });
        }
        let is_news = reported
            .as_ref()
            .is_none_or(|(before, at)| *before != sentence || now.duration_since(*at) >= REPORT_INTERVAL);
        if is_news {
            note!("{sentence}{}", waits(&held));
            reported = Some((sentence, now));
        }
        sleep(POLL_INTERVAL.min(deadline - now)).await;
    }
}

fn is_empty(held: &Holdings) -> bool {
    !held.votes && held.leads.is_empty() && held.replicas.is_empty() && held.logs.is_empty()
}

fn sentence(held: &Holdings) -> String {
    let who = format!("{} ({})", node(held.node), held.name);
    if held.membership() != NodeMembership::Draining {
        return format!("{who} is {}", held.state);
    }
    if is_empty(held) {
        return format!("{who} is drained");
    }
    let mut left: Vec<String> =
        [(held.leads.len(), "leader"), (held.replicas.len(), "replica"), (held.logs.len(), "log")]
            .into_iter()
            .filter(|(number, _)| *number > 0)
            .map(|(number, what)| count(number, what))
            .collect();
    if held.votes {
        left.push("a metadata vote".to_owned());
    }
    let frozen = match held.frozen.len() {
        0 => String::new(),
        frozen => format!(" ({})", count(frozen, "frozen partition")),
    };
    format!("{who} is draining, remaining: {}{frozen}", left.join(", "))
}

/// The obstacles of a drain, one per line.
fn waits(held: &Holdings) -> String {
    let mut lines: String = held
        .waits
        .iter()
        .take(MAX_OBSTACLES)
        .map(|wait| format!("\n  partition {}: {}", wait.partition, wait.what))
        .collect();
    let more = held.waits.len().saturating_sub(MAX_OBSTACLES);
    if more > 0 {
        lines.push_str(&format!("\n  and {more} more"));
    }
    lines
}

fn wait_object(wait: &Obstacle) -> Value {
    json!({
        "partition": wait.partition,
        "node": known_node(wait.node),
        "records_behind": (wait.behind > 0).then_some(wait.behind),
        "what": wait.what,
    })
}

fn object(held: &Holdings) -> Value {
    json!({
        "node": node(held.node),
        "name": held.name,
        "state": held.state,
        "leads": held.leads,
        "replicas": held.replicas,
        "logs": held.logs,
        "votes": held.votes,
        "frozen": held.frozen,
        "empty": is_empty(held),
        "waits": held.waits.iter().map(wait_object).collect::<Vec<_>>(),
    })
}

fn removed<'a>(nodes: impl Iterator<Item = &'a NodePlan>, json: bool) -> String {
    if json {
        return json_lines(
            nodes.map(|reply| json!({ "node": node(reply.node), "name": reply.name, "state": "removed" })),
        );
    }
    nodes.map(|reply| format!("removed {} ({})\n", node(reply.node), reply.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_reports_its_progress() {
        let mut held = Holdings {
            node: 3,
            name: "node3".to_owned(),
            state: "draining".to_owned(),
            leads: vec![1],
            replicas: vec![0, 1],
            logs: vec![0, 1, 2],
            votes: true,
            frozen: vec![1],
            waits: vec![Obstacle {
                partition: 1,
                node: 0,
                behind: 0,
                what: "its placement is frozen: audit".to_owned(),
            }],
        };
        assert_eq!(waits(&held), "\n  partition 1: its placement is frozen: audit");
        assert_eq!(
            sentence(&held),
            "N3 (node3) is draining, remaining: 1 leader, 2 replicas, 3 logs, a metadata vote (1 frozen partition)"
        );
        held = Holdings { node: 3, name: "node3".to_owned(), state: "draining".to_owned(), ..Holdings::default() };
        assert_eq!(sentence(&held), "N3 (node3) is drained");
        held.state = "active".to_owned();
        assert_eq!(sentence(&held), "N3 (node3) is active");
    }
}

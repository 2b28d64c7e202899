//! Finds out which nodes run, although they have not reported their disks. Start at [`find`].
//!
//! After a recovery of the metadata, each node passes through this state, and must not be taken for a lost one. The
//! metadata can be stale about addresses and about the nodes themselves. A node is therefore also sought where the
//! metadata servers have last heard from it, and counts only if it answers with its own name.

use std::collections::BTreeMap;

use abide_metadata::NodeEntry;
use abide_node_status::state::{NodeState, Phase};
use abide_rpc::proto::recovery::MetadataSurvey;
use abide_types::NodeId;
use futures::future::join_all;

use super::facts::{Facts, Processes, is_name_taken};
use super::metadata::{self, Answer, Directory};

/// `servers` may be empty, so that only the addresses in the metadata are tried.
pub(super) async fn find(state: &NodeState, facts: &Facts, servers: &MetadataSurvey) -> Processes {
    let heard = heard_at(servers);
    let members = facts.nodes.members().map(|(node, member)| {
        let address = heard.get(member.name.as_str()).copied();
        async move { (node, find_member(state, facts, node, member, address).await) }
    });
    let others = heard.iter().filter(|(name, _)| !servers.quorum && facts.nodes.by_name(name).is_none());
    let others = others
        .map(|(name, address)| async move { ask_for(state, name, address).await.ok().map(|_| (*name).to_owned()) });
    let (members, others) = futures::join!(join_all(members), join_all(others));

    let mut processes = Processes { unknown: others.into_iter().flatten().collect(), ..Processes::default() };
    for (node, found) in members {
        match found {
            Process::Reports => {}
            Process::Starting => _ = processes.starting.insert(node),
            Process::Missing(error) => _ = processes.errors.insert(node, error),
        }
    }
    processes
}

enum Process {
    Reports,
    Starting,
    Missing(String),
}

/// The addresses, by name, from which nodes have last called the metadata servers.
fn heard_at(servers: &MetadataSurvey) -> BTreeMap<&str, &str> {
    let waiting = servers.servers.iter().flat_map(|server| &server.waiting);
    let waiting = waiting.map(|node| (node.name.as_str(), node.address.as_str()));
    let answering = servers.servers.iter().filter(|server| !server.name.is_empty());
    waiting.chain(answering.map(|server| (server.name.as_str(), server.address.as_str()))).collect()
}

async fn find_member(
    state: &NodeState,
    facts: &Facts,
    node: NodeId,
    member: &NodeEntry,
    heard_at: Option<&str>,
) -> Process {
    if let Some(status) = facts.status(node) {
        return if status.phase() == Some(Phase::Starting) { Process::Starting } else { Process::Reports };
    }
    let address = heard_at.unwrap_or(&member.address);
    let mut answer = ask_for(state, &member.name, address).await;
    if answer.is_err() && address != member.address {
        answer = ask_for(state, &member.name, &member.address).await;
    }
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => return Process::Missing(error),
    };
    // A node that is connected has joined, and was only too busy to report.
    let is_connected = state.member.get().is_some_and(|own| own.fabric.connection(node).is_some());
    if !matches!(answer.directory, Directory::Metadata(_)) && is_name_taken(member) && !is_connected {
        return Process::Missing("it runs without its metadata, and cannot join".to_owned());
    }
    Process::Starting
}

/// Asks the process at `address`, which must be the node `name`.
async fn ask_for(state: &NodeState, name: &str, address: &str) -> Result<Answer, String> {
    let answer = metadata::ask(state, address).await?;
    if answer.name != name {
        return Err(format!("{} answers at {address}", answer.name));
    }
    Ok(answer)
}

//! The commands. Each module sends the requests of a command and formats the response.
//!
//! Start at [`run`], which selects the module. Commands return the text for stdout, except for those that print
//! while they run.

mod access;
mod backup;
mod backup_schedule;
mod compact;
mod completions;
mod config;
mod confirm_move;
mod connect_key;
mod dump;
mod exact_json;
mod health;
mod log_filter;
mod logs;
mod metadata;
mod metadata_server;
mod node_changes;
mod nodes;
mod partitions;
mod placement;
mod provision;
mod public_key;
mod recover;
mod replication;
mod restore;
mod salvage;
mod snapshots;
mod sql;
mod status;
mod tokens;
mod top;
mod trim;
mod upgrade;

#[cfg(test)]
mod samples;

use abide_rpc::proto::operations::Reassign;
use abide_rpc::proto::operations::change_node::Change;

use crate::cli::{self, Cli, Command};
use crate::client::Node;
use crate::failure::Failure;

/// Runs a command and returns its output.
pub(crate) async fn run(cli: &Cli) -> Result<String, Failure> {
    let json = cli.json;
    // These need no node, or check their arguments before they connect.
    match &cli.command {
        Command::Completions { shell } => return Ok(completions::script(*shell)),
        Command::Access(cli::Access::Ca(command)) => return access::run(command),
        Command::Access(cli::Access::PublicKey { file }) => return public_key::run(file, cli.json),
        Command::Partitions(cli::Partitions::Locate { target, scope }) => {
            let key = partitions::key_of(target, scope.as_deref())?;
            let cluster = Node::connect(&cli.target).await?.describe().await?;
            return Ok(partitions::locate(&cluster, key, json));
        }
        _ => {}
    }
    let node = Node::connect(&cli.target).await?;
    match &cli.command {
        Command::Health => health::check(&node, json).await,
        Command::Status { extra } => {
            let mut cluster = node.describe().await?;
            if let Some(folder) = &cli.target.certificates {
                status::check_own_certificate(folder, &mut cluster).await?;
            }
            status::show(&cluster, *extra, json)
        }
        Command::Top(options) => top::run(&node, options, json).await,
        Command::Sql { query, jsonl } => sql::query(&node, query, json || *jsonl).await,
        Command::LogFilter(options) => log_filter::run(&node, options, json).await,
        Command::Nodes(command) => nodes(&node, command, cli).await,
        Command::Partitions(command) => partitions(&node, command, cli).await,
        Command::Logs(command) => logs(&node, command, cli).await,
        Command::Config(cli::Config::Get) => config::get(&node, json).await,
        Command::Config(cli::Config::Set(wanted)) => config::set(&node, wanted, cli).await,
        Command::Upgrade(command) => upgrade::run(&node, command, cli).await,
        Command::Metadata(command) => metadata(&node, command, cli).await,
        Command::MetadataServer(command) => metadata_server(&node, command, cli).await,
        Command::Storage(cli::Storage::Compact(wanted)) => compact::run(&node, wanted, json).await,
        Command::Storage(cli::Storage::Salvage(wanted)) => salvage::run(&node, wanted, cli).await,
        Command::Recover(command) => recover(&node, command, cli).await,
        Command::Snapshots(command) => snapshots(&node, command, cli).await,
        Command::Backup(command) => backup(&node, command, cli).await,
        Command::Access(cli::Access::Token(command)) => tokens::run(&node, command, json).await,
        // Handled above.
        Command::Access(cli::Access::Ca(command)) => access::run(command),
        Command::Access(cli::Access::PublicKey { file }) => public_key::run(file, json),
        Command::Completions { shell } => Ok(completions::script(*shell)),
        Command::Provision(settings) => provision::provision(&node, settings, cli.yes, json).await,
    }
}

async fn nodes(node: &Node, command: &cli::Nodes, cli: &Cli) -> Result<String, Failure> {
    use node_changes::Request;
    let (nodes, request) = match command {
        cli::Nodes::List { extra } => {
            return Ok(nodes::list(&node.describe().await?, *extra, cli.json));
        }
        cli::Nodes::ConfirmMove => return confirm_move::run(node, cli.json).await,
        cli::Nodes::Drain { nodes, force, wait } => {
            let request = Request { force: *force, wait: wait.limit(), ..Request::of(Change::Drain) };
            (nodes, request)
        }
        cli::Nodes::Undrain { nodes } => (nodes, Request::of(Change::Activate)),
        cli::Nodes::Remove { nodes, force, replace } => {
            let request = Request { force: *force, is_replaced: *replace, ..Request::of(Change::Remove) };
            (nodes, request)
        }
    };
    node_changes::run(node, nodes, request, cli).await
}

async fn partitions(node: &Node, command: &cli::Partitions, cli: &Cli) -> Result<String, Failure> {
    use cli::Partitions as P;
    match command {
        P::List { replicas, sort } => {
            let cluster = node.describe().await?;
            Ok(if *replicas {
                partitions::replicas(&cluster, *sort, cli.json)
            } else {
                partitions::list(&cluster, *sort, cli.json)
            })
        }
        P::Locate { target, scope } => {
            let key = partitions::key_of(target, scope.as_deref())?;
            Ok(partitions::locate(&node.describe().await?, key, cli.json))
        }
        P::Move { which, to } => placement::move_leader(node, which.numbers(), to, cli).await,
        P::Leadership(command) => placement::leadership(node, command, cli).await,
        P::Placement(command) => placement::placement(node, command, cli).await,
    }
}

async fn logs(node: &Node, command: &cli::Logs, cli: &Cli) -> Result<String, Failure> {
    use cli::Logs as L;
    match command {
        L::List => Ok(logs::list(&node.logs(&[]).await?, cli.json)),
        L::Describe { which } => logs::describe(node, &which.numbers(), cli.json).await,
        L::Tail { which } => logs::tail(node, &which.numbers(), cli.json).await,
        L::Reconfigure { which, replicas, leader } => {
            let request = Reassign {
                partitions: which.numbers(),
                leader: leader.clone(),
                replicas: replicas.clone(),
                ..Reassign::default()
            };
            placement::reconfigure(node, request, cli).await
        }
        L::Seal { which } => {
            let request = Reassign { partitions: which.numbers(), ..Reassign::default() };
            placement::reconfigure(node, request, cli).await
        }
        L::Trim { which, to, force } => trim::trim(node, &which.numbers(), to.unwrap_or(0), *force, cli).await,
        L::Dump(wanted) => dump::dump(node, wanted, cli.json).await,
    }
}

async fn metadata(node: &Node, command: &cli::Metadata, cli: &Cli) -> Result<String, Failure> {
    use cli::Metadata as M;
    match command {
        M::Get { key, key_flag, linearizable } => {
            let key = key.as_ref().or(key_flag.as_ref());
            metadata::get(node, key, *linearizable, cli.json).await
        }
        M::Put { target, value } => metadata::put(node, target, value, cli).await,
        M::Patch { target, patch } => metadata::patch(node, target, patch, cli).await,
    }
}

async fn metadata_server(node: &Node, command: &cli::MetadataServer, cli: &Cli) -> Result<String, Failure> {
    use cli::MetadataServer as M;
    use node_changes::Request;
    match command {
        M::List => Ok(metadata_server::list(&node.describe().await?, cli.json)),
        M::AddNode { nodes } => node_changes::run(node, nodes, Request::of(Change::GiveVote), cli).await,
        M::RemoveNode { nodes } => node_changes::run(node, nodes, Request::of(Change::TakeVote), cli).await,
    }
}

async fn snapshots(node: &Node, command: &cli::Snapshots, cli: &Cli) -> Result<String, Failure> {
    use cli::Snapshots as S;
    match command {
        S::List { which } => snapshots::list(node, &which.numbers(), cli.json).await,
        S::Create { which, min_lsn, trim_log } => {
            snapshots::create(node, &which.numbers(), *min_lsn, *trim_log, cli.json).await
        }
    }
}

async fn backup(node: &Node, command: &cli::Backup, cli: &Cli) -> Result<String, Failure> {
    use cli::Backup as B;
    match command {
        B::Create { to } => backup::create(node, to, cli.json).await,
        B::Schedule(wanted) => backup_schedule::run(node, wanted, cli.json).await,
        B::Resume { dry_run: true } => restore::show_contacts(node, cli.json).await,
        B::Resume { dry_run: false } => restore::resume(node, cli.yes, cli.json).await,
        B::List { at } => backup::list(node, at, cli.json).await,
        B::Verify { id, at } => backup::verify(node, at, id.as_deref(), cli.json).await,
        B::Delete { id, at } => backup::delete(node, at, id, cli).await,
        B::Restore { id, from, replication, before, paused, resume, no_verify } => {
            let restored = restore::Restored {
                url: from,
                id: id.as_deref(),
                replication: *replication,
                before: *before,
                is_paused: restore::Choice { paused: *paused, resume: *resume }.is_paused(cli.yes)?,
                verifies: !no_verify,
            };
            restore::restore(node, &restored, cli.yes, cli.json).await
        }
    }
}

async fn recover(node: &Node, command: &cli::Recover, cli: &Cli) -> Result<String, Failure> {
    use cli::RecoverStep as R;
    match &command.step {
        None => recover::cluster::run(node, command, cli.json).await,
        // Clap could refuse this too, but would then refuse global options before a subcommand.
        Some(_) if command.dry_run || command.without_snapshots || command.accept_unproven => Err(Failure::Operation {
            detail: "cannot combine the options of `recover` with a subcommand".to_owned(),
            hint: "leave out the subcommand".to_owned(),
            misused: true,
        }),
        Some(R::Purge) => recover::purge::run(node, cli).await,
    }
}

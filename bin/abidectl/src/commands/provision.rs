//! `abidectl provision`: creates a cluster.

use abide_rpc::proto::metadata::ProvisionSpec;
use serde_json::json;

use crate::cli;
use crate::client::Node;
use crate::commands::replication;
use crate::commands::restore::{Choice, Restored, restore};
use crate::confirm::{Answer, confirm};
use crate::failure::Failure;
use crate::output::json_lines;

pub(crate) async fn provision(
    node: &Node,
    settings: &cli::Provision,
    yes: bool,
    json: bool,
) -> Result<String, Failure> {
    if let Some(url) = &settings.from_backup {
        let restored = Restored {
            url,
            id: settings.backup.as_deref(),
            replication: settings.replication,
            before: None,
            is_paused: Choice { paused: settings.paused, resume: settings.resume }.is_paused(yes)?,
            verifies: true,
        };
        return restore(node, &restored, yes, json).await;
    }
    confirm(&plan(node.address(), settings), &Answer::Yes, yes)?;
    let fingerprint = match node.provision(spec(settings)).await {
        Err(Failure::AlreadyProvisioned { fingerprint }) if settings.if_needed => {
            return Ok(created("the cluster already exists", fingerprint, json));
        }
        formed => formed?,
    };
    Ok(created("created the cluster", fingerprint, json))
}

fn created(what: &str, fingerprint: u64, json: bool) -> String {
    if json {
        return json_lines([json!({ "fingerprint": format!("{fingerprint:016x}") })]);
    }
    format!("{what} (fingerprint {fingerprint:016x})\n")
}

fn plan(address: &str, settings: &cli::Provision) -> Vec<String> {
    let own = "as configured on the node";
    let partitions = settings.num_partitions.map_or_else(|| own.to_owned(), |count| count.to_string());
    let replication = settings.replication.map_or_else(|| own.to_owned(), replication::in_words);
    vec![
        format!("The node at {address} will create a cluster:"),
        format!("  partitions:  {partitions} (cannot be changed later)"),
        format!("  replication: {replication}"),
        "Nodes with data of another cluster cannot join it. If this node has lost its disk, \
         start the other nodes of its cluster instead."
            .to_owned(),
    ]
}

/// Zero selects the configured default of the node.
fn spec(settings: &cli::Provision) -> ProvisionSpec {
    let replication = settings.replication.unwrap_or_default();
    ProvisionSpec {
        cluster_name: String::new(),
        partitions: settings.num_partitions.map_or(0, u32::from),
        replicas: replication.replicas.into(),
        write_quorum: replication.write_quorum.into(),
        zones: replication.zones.into(),
        regions: replication.regions.into(),
        fingerprint: 0,
        documents: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn the_plan_shows_partitions_and_replication() {
        let settings = cli::Provision {
            num_partitions: Some(12),
            replication: "2".parse().ok(),
            if_needed: false,
            from_backup: None,
            backup: None,
            paused: false,
            resume: false,
        };
        expect![[r#"
            The node at http://n1:5122 will create a cluster:
              partitions:  12 (cannot be changed later)
              replication: 3 replicas, write quorum: 2
            Nodes with data of another cluster cannot join it. If this node has lost its disk, start the other nodes of its cluster instead."#]]
        .assert_eq(&plan("http://n1:5122", &settings).join("\n"));
    }
}

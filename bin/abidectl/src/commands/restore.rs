//! `abidectl backup restore` and `resume`: create a cluster from a backup.

mod backups;
mod choice;
mod contacts;
mod lineage;
mod lost_headers;

use abide_input::text::shell_word;
use abide_rpc::proto::metadata::{FirstDocument, ProvisionSpec};
use abide_rpc::proto::operations::Replication;
use abide_rpc::proto::snapshots::{
    Backup, ListBackupsReply, ListBackupsRequest, PlanRestoreReply, PlanRestoreRequest, ResumeRequest,
};
use abide_terminal::{can_ask, note};
use abide_types::ReplicationSpec;
use serde_json::json;

pub(crate) use self::choice::Choice;
pub(crate) use self::contacts::show_contacts;
use crate::client::Node;
use crate::commands::{backup, replication};
use crate::confirm::{Answer, confirm};
use crate::failure::Failure;
use crate::output::{json_lines, time};

/// The keys of documents in the metadata.
const PAUSED: &str = "paused";
const HEADER_KEY: &str = "header-key";
const SECRETS: [&str; 2] = ["access", HEADER_KEY];

/// How to keep two clusters from running the same invocations, without and with `--paused`.
const STOP_FIRST: &str = "Stop the old cluster first. Otherwise both clusters run the same invocations.";
const STAGING: &str = "Before you resume the new cluster, stop the old one, or follow \"Make a staging cluster\" in \
                       docs/operate/backup.md.";

/// The backup to restore.
pub(crate) struct Restored<'a> {
    pub(crate) url: &'a str,
    /// The latest by default.
    pub(crate) id: Option<&'a str>,
    /// The replication of the backup by default.
    pub(crate) replication: Option<ReplicationSpec>,
    /// Selects the latest backup before this time.
    pub(crate) before: Option<jiff::Timestamp>,
    pub(crate) is_paused: bool,
    /// Whether the node reads the whole backup before it creates the cluster.
    pub(crate) verifies: bool,
}

impl Restored<'_> {
    /// The options that also apply to another backup, as a user types them.
    fn options(&self) -> String {
        let replication =
            self.replication.map(|replication| format!(" --replication {}", shell_word(&replication.to_string())));
        replication.unwrap_or_default() + if self.is_paused { " --paused" } else { " --resume" }
    }
}

/// Creates a cluster from a backup.
pub(crate) async fn restore(node: &Node, from: &Restored<'_>, yes: bool, json: bool) -> Result<String, Failure> {
    let plan = plan(node, from).await?;
    let secrets = secrets(&plan);
    let loses_headers = !has_document(&plan, HEADER_KEY);
    let backup = plan.backup.unwrap_or_default();
    let replication = from.replication.map_or_else(
        || Replication {
            replicas: plan.replicas,
            write_quorum: plan.write_quorum,
            zones: plan.zones,
            regions: plan.regions,
        },
        replication::to_wire,
    );
    let mut steps = vec![
        format!("The node at {} will create a cluster:", node.address()),
        format!("  backup:      {} of cluster {}, created at {}", backup.id, backup.cluster, time(backup.created_at)),
        format!("  partitions:  {} (cannot be changed later)", backup.partitions),
        format!("  replication: {}", replication::in_words(replication::from_wire(replication))),
        format!("  tokens and secret headers: {secrets}"),
    ];
    if loses_headers {
        steps.push(lost_headers::line(node, from.url, &backup.id, from.verifies).await);
    }
    steps.push("Everything that the old cluster has accepted since then is missing in the new one.".to_owned());
    if from.is_paused {
        steps.push(STAGING.to_owned());
    } else {
        steps.extend(plan.contacts.iter().flat_map(contacts::lines));
        steps.push(STOP_FIRST.to_owned());
    }
    confirm(&steps, &Answer::Yes, yes)?;
    let document =
        |document: abide_rpc::proto::snapshots::Document| FirstDocument { key: document.key, value: document.value };
    let spec = ProvisionSpec {
        cluster_name: String::new(),
        partitions: backup.partitions,
        replicas: replication.replicas,
        write_quorum: replication.write_quorum,
        zones: replication.zones,
        regions: replication.regions,
        fingerprint: 0,
        documents: plan.documents.into_iter().map(document).collect(),
    };
    let fingerprint = node.provision(spec).await.map_err(explain_refusal)?;
    let needed = match replication.write_quorum {
        0 => replication.replicas / 2 + 1,
        quorum => quorum,
    };
    if needed > 1 {
        note!(
            "no partition serves until {needed} nodes have joined, because of the replication; \
             start the other nodes, or run `abidectl config set --replication 1` to serve with this one alone"
        );
    }
    if !from.is_paused {
        backups::arrange(node, yes).await;
    }
    if json {
        return Ok(json_lines([json!({
            "fingerprint": format!("{fingerprint:016x}"),
            "backup": backup.id,
            "partitions": backup.partitions,
        })]));
    }
    Ok(format!(
        "created the cluster from backup {} (fingerprint {fingerprint:016x})\n\
         Partitions are available after they have downloaded their state. \
         Run `abidectl partitions list --replicas` to see the progress.\n{}",
        backup.id,
        if from.is_paused { "No service is called until `abidectl backup resume`.\n" } else { "" }
    ))
}

/// Names the way out if the node already has a cluster. That is often an empty one, which it has created by itself.
fn explain_refusal(failure: Failure) -> Failure {
    if !matches!(failure, Failure::AlreadyProvisioned { .. }) {
        return failure;
    }
    Failure::Operation {
        detail: failure.to_string(),
        hint: "a restore needs nodes without a cluster. If you do not need the one that `abidectl status` shows, stop \
               its nodes, move their data directories away, start them with `auto-provision = false`, and repeat this \
               command"
            .to_owned(),
        misused: false,
    }
}

/// Asks the node for the documents of the new cluster.
async fn plan(node: &Node, from: &Restored<'_>) -> Result<PlanRestoreReply, Failure> {
    let mut request = PlanRestoreRequest {
        url: from.url.to_owned(),
        id: match from.id {
            Some(id) => id.to_owned(),
            None => latest(node, from).await?,
        },
        paused: from.is_paused,
    };
    if from.verifies {
        // A cluster that was created from a damaged backup has to be wiped before the next attempt.
        let options = from.options();
        request.id = backup::verified(node, from.url, &request.id, Some(&options)).await?.id;
    }
    let plan = node.reply(node.snapshots().plan_restore(request).await)?;
    if from.is_paused && !has_document(&plan, PAUSED) {
        Err(node.refused("its version does not support `--paused`".to_owned()))
    } else {
        Ok(plan)
    }
}

/// The id of the latest backup, before `from.before` if that is set. It is empty if there is no backup at all.
async fn latest(node: &Node, from: &Restored<'_>) -> Result<String, Failure> {
    let before = from.before.map(|before| u64::try_from(before.as_millisecond()).unwrap_or(0));
    let request = ListBackupsRequest { url: from.url.to_owned(), manifests_only: true, before };
    let ListBackupsReply { backups: all, rivals } = node.reply(node.snapshots().list_backups(request).await)?;
    let backups = &all[..all.partition_point(|backup| before.is_none_or(|before| backup.created_at < before))];
    if let Some(before) = from.before {
        note!("looking for the latest backup before {before:.0}");
        if backups.is_empty() {
            return Err(node.refused(format!("{} has no backup from before {before:.0}", from.url)));
        }
    }
    // A backup with an unreadable manifest has no cluster. It is still chosen, so that its damage is reported.
    if let Some(readable) = backups.iter().rfind(|backup| !backup.fingerprint.is_empty()) {
        let alternatives = lineage::alternatives(readable, &all, &rivals);
        if !alternatives.is_empty() {
            return Err(forked(from, [readable].into_iter().chain(alternatives)));
        }
        if let Some(earlier) = lineage::before_move(readable, backups) {
            note!(
                "warning: the latest backup was created at other addresses than {}; if a copy of the cluster has \
                 created it, restore that one instead",
                described(earlier)
            );
        }
        if let Some(origin) = &readable.restored_from {
            note!(
                "the latest backup belongs to a cluster that was restored from backup {0}; if that was a test, \
                 restore {0} instead",
                origin.backup
            );
        }
    }
    Ok(backups.last().map(|backup| backup.id.clone()).unwrap_or_default())
}

/// Asks the operator to choose among the latest backups of several clusters.
fn forked<'a>(from: &Restored<'_>, candidates: impl Iterator<Item = &'a Backup>) -> Failure {
    let candidates: Vec<_> = candidates.map(described).collect();
    Failure::Operation {
        detail: format!(
            "cannot choose the latest backup: the history has forked, for example because of a test restore or a \
             copy of the cluster, or another cluster has used this destination. Each of these backups lacks changes \
             that another has:\n  {}",
            candidates.join("\n  ")
        ),
        hint: format!(
            "name the backup of the cluster that has served your clients: \
             run `abidectl backup restore BACKUP --from {}{}`",
            shell_word(from.url),
            from.options()
        ),
        misused: false,
    }
}

fn described(backup: &Backup) -> String {
    let Backup { id, cluster, fingerprint, .. } = backup;
    let origin = backup
        .restored_from
        .as_ref()
        .map(|origin| format!("; that cluster was restored from backup {}", origin.backup));
    let created_at = time(backup.created_at);
    let origin = origin.unwrap_or_default();
    let node = backup.addresses.first().map(|address| format!(" with the node {address}")).unwrap_or_default();
    let former = backup.former_fingerprints.last().map(|former| format!("; that cluster was recovered from {former}"));
    let former = former.unwrap_or_default();
    format!("{id} of cluster {cluster} ({fingerprint}){node}, created at {created_at}{origin}{former}")
}

fn has_document(plan: &PlanRestoreReply, key: &str) -> bool {
    plan.documents.iter().any(|document| document.key == key)
}

/// Whether the new cluster gets the tokens and the secret headers, in words.
fn secrets(plan: &PlanRestoreReply) -> &'static str {
    let is_restored = SECRETS.iter().any(|key| has_document(plan, key));
    match (is_restored, plan.backup.as_ref().is_some_and(|backup| backup.has_secrets)) {
        (true, _) => "restored",
        (false, true) => "lost, unless this node gets the `worker.snapshots.backup-key-file` of the backup",
        (false, false) => "lost, because the backup was created without `worker.snapshots.backup-key-file`",
    }
}

/// Ends the pause of a restored cluster. The command itself is the decision, so only a terminal asks again.
pub(crate) async fn resume(node: &Node, yes: bool, json: bool) -> Result<String, Failure> {
    if let Some(contacts) = contacts::after_pause(node).await? {
        confirm(&contacts::lines(&contacts), &Answer::Yes, yes || !can_ask())?;
    }
    let reply = node.snapshots().resume(ResumeRequest {}).await;
    let was_paused = node.reply(reply)?.was_paused;
    backups::arrange(node, yes).await;
    Ok(match (json, was_paused) {
        (true, _) => json_lines([json!({ "was_paused": was_paused })]),
        (false, true) => "resumed the cluster\n".to_owned(),
        (false, false) => contacts::NOT_PAUSED.to_owned(),
    })
}

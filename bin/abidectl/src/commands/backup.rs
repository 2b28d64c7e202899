//! `abidectl backup`: creates, lists, verifies and deletes backups.

use abide_input::text::shell_word;
use abide_rpc::proto::snapshots::{
    Backup, BackupProgress, CreateBackupRequest, DeleteBackupRequest, ListBackupsRequest, VerifyBackupRequest,
    backup_progress::Step,
};
use abide_terminal::note;
use serde_json::{Value, json};
use tonic::Streaming;

use crate::cli::Cli;
use crate::client::Node;
use crate::confirm::{Answer, confirm};
use crate::failure::Failure;
use crate::output::{count, json_lines, or_dash, size, table, time, unless_empty};

pub(crate) async fn create(node: &Node, to: &str, json: bool) -> Result<String, Failure> {
    let request = CreateBackupRequest { url: to.to_owned() };
    let steps = node.reply(node.snapshots().create_backup(request).await)?;
    let (backup, held_micros) = follow(node, steps, "stored", &mut None).await?;
    if json {
        let mut object = object(&backup);
        object["held_micros"] = json!(held_micros);
        return Ok(json_lines([object]));
    }
    Ok(format!(
        "created backup {}: {}, {}, at {to}\n",
        backup.id,
        count(backup.partitions as usize, "partition"),
        size(backup.bytes)
    ))
}

/// Deletes a backup after the user has typed its id.
pub(crate) async fn delete(node: &Node, at: &str, id: &str, cli: &Cli) -> Result<String, Failure> {
    let mut request = DeleteBackupRequest { url: at.to_owned(), id: id.to_owned(), dry_run: true };
    let (backup, _) = send_delete(node, request.clone()).await?;
    let details = match backup.problem.as_str() {
        "" => format!(
            "of cluster {} ({}, {}, created at {})",
            backup.cluster,
            count(backup.partitions as usize, "partition"),
            size(backup.bytes),
            time(backup.created_at)
        ),
        problem => format!("({problem})"),
    };
    let plan = format!("Backup {id} {details} will be deleted. Files that other backups need are kept.");
    confirm(&[plan], &Answer::Word(id.to_owned()), cli.yes)?;
    request.dry_run = false;
    send_delete(node, request).await?;
    if cli.json {
        return Ok(json_lines([object(&backup)]));
    }
    Ok(format!("deleted backup {id}\n"))
}

async fn send_delete(node: &Node, request: DeleteBackupRequest) -> Result<(Backup, Option<u64>), Failure> {
    let steps = node.reply(node.snapshots().delete_backup(request).await)?;
    follow(node, steps, "deleted", &mut None).await
}

pub(crate) async fn list(node: &Node, at: &str, json: bool) -> Result<String, Failure> {
    let request = ListBackupsRequest { url: at.to_owned(), manifests_only: false, before: None };
    let answer = node.snapshots().list_backups(request).await;
    let found = node.reply(answer)?.backups;
    if json {
        return Ok(json_lines(found.iter().map(|backup| {
            let mut object = object(backup);
            object["problem"] = json!(unless_empty(&backup.problem));
            object["unchecked"] = json!(backup.unchecked);
            object["forked"] = json!(backup.forked);
            object
        })));
    }
    let header = ["BACKUP", "CREATED", "CLUSTER", "FINGERPRINT", "PARTITIONS", "SIZE", "PROBLEM"];
    Ok(table(
        &header,
        found.into_iter().map(|backup| {
            let known = |text: String| or_dash((backup.partitions > 0).then_some(text));
            let problem = if backup.forked && backup.problem.is_empty() {
                Some("belongs to another history".to_owned())
            } else if backup.unchecked {
                Some("not checked".to_owned())
            } else {
                Some(backup.problem).filter(|problem| !problem.is_empty())
            };
            vec![
                backup.id,
                time(backup.created_at),
                known(backup.cluster),
                known(backup.fingerprint),
                known(backup.partitions.to_string()),
                known(size(backup.bytes)),
                or_dash(problem),
            ]
        }),
    ))
}

pub(crate) async fn verify(node: &Node, at: &str, id: Option<&str>, json: bool) -> Result<String, Failure> {
    let backup = verified(node, at, id.unwrap_or_default(), None).await?;
    if json {
        return Ok(json_lines([object(&backup)]));
    }
    Ok(format!(
        "verified backup {}: {}, {}\n",
        backup.id,
        count(backup.partitions as usize, "partition"),
        size(backup.bytes)
    ))
}

/// Has the node read a backup, the latest one if `id` is empty. If it is damaged, the hint names an intact one.
/// With `restore_options`, the hint is the command that restores that one.
pub(super) async fn verified(
    node: &Node,
    at: &str,
    id: &str,
    restore_options: Option<&str>,
) -> Result<Backup, Failure> {
    let request = VerifyBackupRequest { url: at.to_owned(), id: id.to_owned() };
    let steps = node.reply(node.snapshots().verify_backup(request).await)?;
    let mut intact = None;
    match (follow(node, steps, "verified", &mut intact).await, intact) {
        (Err(Failure::Refused { detail, .. }), Some(intact)) => {
            let id = intact.id;
            let cluster = intact.cluster;
            let created_at = time(intact.created_at);
            let mut hint = format!("use the intact backup {id} of cluster {cluster}, created at {created_at}");
            if let Some(options) = restore_options {
                let from = shell_word(at);
                hint += &format!(": run `abidectl backup restore {id} --from {from}{options}`");
            }
            Err(Failure::Operation { detail, hint, misused: false })
        }
        (outcome, _) => outcome.map(|(backup, _)| backup),
    }
}

/// Prints the progress to stderr. Returns the backup and how long the partitions were paused.
/// Sets `intact` if the node names a replacement for a damaged backup.
async fn follow(
    node: &Node,
    mut steps: Streaming<BackupProgress>,
    done: &str,
    intact: &mut Option<Backup>,
) -> Result<(Backup, Option<u64>), Failure> {
    let mut held = None;
    let mut partitions = 0;
    while let Some(step) = steps.message().await.map_err(|status| node.failure(&status))? {
        match step.step {
            Some(Step::Doing(what)) => note!("{what}"),
            Some(Step::HeldMicros(micros)) => {
                held = Some(micros);
                note!("paused all partitions for {} ms", micros / 1000);
            }
            Some(Step::Partition(partition)) => {
                partitions += 1;
                note!("{done} partition {partition} ({partitions} so far)");
            }
            Some(Step::Done(backup)) => return Ok((backup, held)),
            Some(Step::Failed(reason)) => return Err(node.refused(reason)),
            Some(Step::Intact(backup)) => *intact = Some(backup),
            None => {}
        }
    }
    Err(node.refused("the node closed the connection before the operation was complete".to_owned()))
}

fn object(backup: &Backup) -> Value {
    json!({
        "id": backup.id,
        "cluster": backup.cluster,
        "fingerprint": backup.fingerprint,
        "partitions": backup.partitions,
        "created_at": time(backup.created_at),
        "bytes": backup.bytes,
        "version": backup.version,
        "has_secrets": backup.has_secrets,
        "scheduled": backup.scheduled,
        "restored_from": backup.restored_from.as_ref().map(|origin| &origin.backup),
    })
}

//! `abidectl recover metadata` and `abidectl recover logs`: recover after losing a quorum.
//!
//! Both show the remaining data on stdout, and the possible loss on stderr. `--yes` has no effect: the user must type
//! what to give up. The node checks all conditions again before it starts the recovery.

use std::fmt::Write as _;
use std::time::Duration;

use abide_rpc::proto::recovery::log_voter::State;
use abide_rpc::proto::recovery::{
    LogPosition, LogSurvey, LogVoter, MetadataHolding, MetadataSurvey, RecoverLog, RecoverMetadata,
};
use abide_terminal::note;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::client::Node;
use crate::confirm::{Answer, confirm};
use crate::failure::Failure;
use crate::output::{self, json_lines, node, node_names, nodes, or_dash, table, unless_empty};

/// Maximum time to wait for a recovery.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Time between two progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// With more partitions, the user types their number instead of their ids.
const MAX_NAMED: usize = 4;

/// Recovers the cluster from the metadata of one server.
pub(crate) async fn metadata(asked: &Node, json: bool) -> Result<String, Failure> {
    let survey = asked.survey_metadata().await?;
    output::print(&metadata_survey(&survey, json))?;
    if survey.quorum {
        return Err(Failure::NothingToRecover { what: "a majority of the metadata servers is available".to_owned() });
    }
    let best = survey.servers.iter().find(|server| server.node != 0 && server.node == survey.best);
    let Some(best) = best else {
        return Err(Failure::Unrecoverable { what: "no available metadata server has data of a cluster".to_owned() });
    };
    confirm_loss(&metadata_plan(best, &survey), best.name.clone())?;
    let order = RecoverMetadata { node: best.node, fingerprint: best.fingerprint, last: best.last };
    let fingerprint = asked.recover_metadata(order).await?;
    note!("{} stops now; waiting for its restart", best.name);
    wait_for_metadata(asked, best, fingerprint).await?;
    if json {
        return Ok(json_lines([json!({
            "node": node(best.node),
            "fingerprint": format!("{fingerprint:016x}"),
        })]));
    }
    Ok(format!("{} is the only voter of cluster {fingerprint:016x}\n", best.name))
}

/// Requires the user to type a word, even with `--yes`.
fn confirm_loss(plan: &[String], word: String) -> Result<(), Failure> {
    confirm(plan, &Answer::Word(word), false).map_err(|_| Failure::ConfirmationMismatch)
}

async fn wait_for_metadata(asked: &Node, best: &MetadataHolding, fingerprint: u64) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // The connected node may be the recovered server, and the other nodes stop when they notice the recovery.
        let survivor = Node::connect_to(&best.address, asked.target()).await;
        let surveyed = match &survivor {
            Ok(survivor) => survivor.survey_metadata().await,
            Err(_) => asked.survey_metadata().await,
        };
        if let Some(outcome) = surveyed.ok().and_then(|survey| metadata_outcome(&survey, best, fingerprint)) {
            return outcome;
        }
        if deadline < Instant::now() {
            return Err(Failure::RecoveryPending { what: format!("{} has not restarted", best.name) });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// How the recovery from `confirmed` has ended. `None` while it is pending.
fn metadata_outcome(
    survey: &MetadataSurvey,
    confirmed: &MetadataHolding,
    fingerprint: u64,
) -> Option<Result<(), Failure>> {
    let mut servers = survey.servers.iter();
    let server = servers.find(|server| server.node == confirmed.node)?;
    if server.fingerprint == fingerprint {
        return Some(Ok(()));
    }
    // The server skips the recovery if an entry after the confirmed one is committed.
    let (then, now) = (confirmed.last?, server.last?);
    let committed = server.committed.max(server.applied);
    let skipped = then.index < committed || (then.term < now.term && now.index <= committed);
    skipped.then(|| Err(Failure::RecoverySkipped { name: confirmed.name.clone() }))
}

fn metadata_survey(survey: &MetadataSurvey, json: bool) -> String {
    if json {
        return json_lines(survey.servers.iter().map(metadata_object));
    }
    let header = ["NODE", "NAME", "ADDRESS", "TERM", "LAST", "COMMITTED", "APPLIED", "VOTERS", "STATE"];
    table(&header, survey.servers.iter().map(metadata_row))
}

fn metadata_row(server: &MetadataHolding) -> Vec<String> {
    let member = server.node != 0;
    let state = match (member, server.unreachable.is_empty()) {
        (true, _) => "available".to_owned(),
        (false, true) => "empty".to_owned(),
        (false, false) => format!("unreachable: {}", server.unreachable),
    };
    vec![
        or_dash(member.then(|| node(server.node))),
        or_dash(unless_empty(&server.name)),
        server.address.clone(),
        or_dash(member.then_some(server.term)),
        or_dash(server.last.as_ref().map(position)),
        or_dash(member.then_some(server.committed)),
        or_dash(member.then_some(server.applied)),
        nodes(&server.voters),
        state,
    ]
}

/// Index and term of the last entry.
fn position(last: &LogPosition) -> String {
    format!("{}@{}", last.index, last.term)
}

fn metadata_object(server: &MetadataHolding) -> Value {
    let member = server.node != 0;
    let documents: serde_json::Map<String, Value> =
        server.documents.iter().map(|document| (document.key.clone(), document.version.into())).collect();
    json!({
        "node": member.then(|| node(server.node)),
        "name": server.name,
        "address": server.address,
        "unreachable": unless_empty(&server.unreachable),
        "fingerprint": member.then(|| format!("{:016x}", server.fingerprint)),
        "term": server.term,
        "last": server.last.as_ref().map(|last| last.index),
        "last_term": server.last.as_ref().map(|last| last.term),
        "committed": server.committed,
        "applied": server.applied,
        "voters": node_names(&server.voters),
        "documents": documents,
    })
}

fn metadata_plan(best: &MetadataHolding, survey: &MetadataSurvey) -> Vec<String> {
    let last = best.last.as_ref().map_or(0, |last| last.index);
    let gone: Vec<u32> = best
        .voters
        .iter()
        .copied()
        .filter(|voter| *voter != best.node)
        .filter(|voter| !survey.servers.iter().any(|server| server.node == *voter))
        .collect();
    let mut plan = vec![
        format!(
            "{} ({}) will become the only voting metadata server. It has {} and log entries up to {last}.",
            best.name,
            node(best.node),
            output::count(best.documents.len(), "document"),
        ),
        format!(
            "Later entries of the lost servers cannot be recovered, such as registrations and configuration changes. \
             Nothing is lost if {} was up to date.",
            best.name
        ),
    ];
    for server in &survey.servers {
        if server.node != 0 && server.node != best.node {
            let held = server.last.as_ref().map_or(0, |last| last.index);
            plan.push(format!(
                "{} ({}) has entries up to {held}. It will move its metadata directory away and rejoin.",
                server.name,
                node(server.node),
            ));
        }
    }
    if !gone.is_empty() {
        plan.push(format!(
            "{} are considered lost. If they return with their disks, they move their metadata away and rejoin.",
            nodes(&gone)
        ));
    }
    plan.push(
        "The cluster gets a new fingerprint, and all nodes stop. Start them again unless a supervisor does so."
            .to_owned(),
    );
    plan
}

/// Recovers logs from their remaining replicas.
pub(crate) async fn logs(asked: &Node, partitions: &[u32], json: bool) -> Result<String, Failure> {
    let survey = asked.survey_logs(partitions).await?;
    if survey.iter().any(needs_refill) {
        return refill(asked, &survey, json).await;
    }
    let stuck: Vec<&LogSurvey> = survey.iter().filter(|log| log.stuck).collect();
    let shown = if partitions.is_empty() { stuck.clone() } else { survey.iter().collect() };
    output::print(&logs_survey(&shown, json))?;
    if stuck.is_empty() {
        return Err(Failure::NothingToRecover { what: "all logs have enough available replicas".to_owned() });
    }
    if let Some(log) = stuck.iter().find(|log| !log.obstacle.is_empty()) {
        return Err(Failure::RecoveryPending { what: format!("log {}: {}", log.partition, log.obstacle) });
    }
    confirm_loss(&logs_plan(&stuck), word(&stuck))?;
    let mut ordered = Vec::new();
    for log in stuck {
        ordered.push((log.partition, order(asked, log).await?));
    }
    wait_for_logs(asked, &ordered).await?;
    if json {
        return Ok(json_lines(
            ordered.iter().map(|(partition, epoch)| json!({ "partition": partition, "epoch": epoch })),
        ));
    }
    let mut text = String::new();
    for (partition, epoch) in ordered {
        // Writing to a string does not fail.
        let _ = writeln!(text, "recovered log {partition} in epoch {epoch}");
    }
    Ok(text)
}

/// Whether the partition can get the store of a former replica, or needs new replicas because none runs.
fn needs_refill(log: &LogSurvey) -> bool {
    let needs_replicas = log.stores.is_empty() && !log.successors.is_empty() && log.obstacle.is_empty();
    log.offered_store.is_some() || needs_replicas
}

/// The first step for partitions of which no replica has a store. It discards no record.
async fn refill(asked: &Node, survey: &[LogSurvey], json: bool) -> Result<String, Failure> {
    let logs: Vec<&LogSurvey> = survey.iter().filter(|log| needs_refill(log)).collect();
    let mut plan: Vec<String> = logs.iter().copied().map(refill_line).collect();
    plan.push("If the disk of a missing replica still exists, start its node instead.".to_owned());
    confirm_loss(&plan, "refill".to_owned())?;
    for log in &logs {
        let accepted_store = log.offered_store.clone();
        asked
            .recover_log(RecoverLog { partition: log.partition, version: log.version, kept: log.kept, accepted_store })
            .await?;
    }
    if survey.iter().any(|log| log.stuck) {
        return Err(Failure::RecoveryPending {
            what: "replicas are being filled, and logs still lack a quorum".to_owned(),
        });
    }
    if json {
        return Ok(json_lines(logs.iter().map(|log| json!({ "partition": log.partition, "epoch": log.epoch }))));
    }
    Ok("the replicas are copying the stores; `abidectl status` shows the progress\n".to_owned())
}

fn refill_line(log: &LogSurvey) -> String {
    let partition = log.partition;
    match &log.offered_store {
        Some(store) => format!(
            "partition {partition}: no replica has the data. They will copy the former store of {}, which ends at record \
             {}. Its history is not proven: if data directories were put back or the metadata was recovered since it was \
             written, restore a backup instead.",
            node(store.node),
            store.applied
        ),
        None => {
            format!("partition {partition}: no replica runs. New replicas are placed on {}.", nodes(&log.successors))
        }
    }
}

/// Starts the recovery of one log. Unrelated changes of the partition table can make the request fail. It is repeated
/// as long as the recovery loses only the records that the user has confirmed.
async fn order(asked: &Node, log: &LogSurvey) -> Result<u64, Failure> {
    let deadline = Instant::now() + TIMEOUT;
    let mut version = log.version;
    loop {
        let request = RecoverLog { partition: log.partition, version, kept: log.kept, accepted_store: None };
        let failure = match asked.recover_log(request).await {
            Ok(epoch) => return Ok(epoch),
            Err(failure) => failure,
        };
        let now = asked.survey_logs(&[log.partition]).await?;
        let same = now.iter().find(|now| now.stuck && now.kept == log.kept && now.epoch == log.epoch);
        match same {
            Some(same) if Instant::now() < deadline => version = same.version,
            _ => return Err(failure),
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn wait_for_logs(asked: &Node, ordered: &[(u32, u64)]) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let survey = asked.survey_logs(&[]).await.unwrap_or_default();
        let done = |(partition, epoch): &(u32, u64)| {
            survey.iter().any(|log| log.partition == *partition && *epoch <= log.epoch)
        };
        let waiting: Vec<String> =
            ordered.iter().filter(|order| !done(order)).map(|(partition, _)| partition.to_string()).collect();
        if waiting.is_empty() {
            return Ok(());
        }
        if deadline < Instant::now() {
            return Err(Failure::RecoveryPending { what: format!("logs without a leader: {}", waiting.join(" ")) });
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn word(stuck: &[&LogSurvey]) -> String {
    if stuck.len() <= MAX_NAMED {
        let names: Vec<String> = stuck.iter().map(|log| log.partition.to_string()).collect();
        format!("lose {}", names.join(" "))
    } else {
        format!("lose records of {} logs", stuck.len())
    }
}

fn logs_survey(logs: &[&LogSurvey], json: bool) -> String {
    if json {
        return json_lines(logs.iter().map(|log| log_object(log)));
    }
    let header = ["LOG", "EPOCH", "BASE", "NEEDED", "REPLICAS", "STORES", "KEPT", "KNOWN", "STATE"];
    table(&header, logs.iter().map(|log| log_row(log)))
}

fn log_row(log: &LogSurvey) -> Vec<String> {
    let voters: Vec<String> = log.voters.iter().map(voter).collect();
    let stores: Vec<String> =
        log.stores.iter().map(|store| format!("{}:{}", node(store.node), store.applied)).collect();
    let state = match (log.stuck, log.ordered) {
        (false, _) => "quorum",
        (true, false) => "no quorum",
        (true, true) => "recovering",
    };
    vec![
        log.partition.to_string(),
        log.epoch.to_string(),
        log.base.to_string(),
        format!("{}/{}", log.needed, log.voters.len()),
        voters.join(" "),
        or_dash((!stores.is_empty()).then(|| stores.join(" "))),
        format!("<{}", log.kept),
        format!("<{}", log.known),
        state.to_owned(),
    ]
}

/// A replica with its tail, such as `N3:184`, or with the reason why it is not available.
fn voter(voter: &LogVoter) -> String {
    let state = match voter.state() {
        State::Present => voter.tail.to_string(),
        State::OtherDisk => "other-disk".to_owned(),
        State::Unreachable => "unreachable".to_owned(),
    };
    format!("{}:{state}", node(voter.node))
}

fn log_object(log: &LogSurvey) -> Value {
    let voters: Vec<Value> = log
        .voters
        .iter()
        .map(|voter| {
            json!({
                "node": node(voter.node),
                "storage": format!("{:016x}", voter.storage),
                "state": match voter.state() {
                    State::Present => "present",
                    State::OtherDisk => "other-disk",
                    State::Unreachable => "unreachable",
                },
                "tail": voter.tail,
                "committed": voter.committed,
                "unreachable": unless_empty(&voter.unreachable),
            })
        })
        .collect();
    let stores: Vec<Value> = log
        .stores
        .iter()
        .map(|store| json!({ "node": node(store.node), "applied": store.applied, "state": store.state }))
        .collect();
    json!({
        "partition": log.partition,
        "version": log.version,
        "epoch": log.epoch,
        "base": log.base,
        "needed": log.needed,
        "voters": voters,
        "stores": stores,
        "stuck": log.stuck,
        "kept": log.kept,
        "known": log.known,
        "restarts_from_store": log.restarts_from_store,
        "ordered": log.ordered,
        "obstacle": unless_empty(&log.obstacle),
    })
}

fn logs_plan(stuck: &[&LogSurvey]) -> Vec<String> {
    let mut plan = Vec::new();
    for log in stuck {
        let present = log.voters.iter().filter(|voter| voter.state() == State::Present);
        let (there, voters) = (present.count(), log.voters.len());
        let mut line = format!(
            "log {}: {there} of {voters} replicas are available, {} are required. Records below {} are kept. ",
            log.partition, log.needed, log.kept
        );
        // Writing to a string does not fail.
        let _ = if log.kept < log.known {
            write!(line, "Records {} to {} and all later ones are lost.", log.kept, log.known - 1)
        } else {
            write!(line, "Later records are lost, if the lost replicas had any.")
        };
        if log.restarts_from_store {
            line.push_str(
                " The log restarts from the most recent partition store, because no log server has all records that \
                 this store has applied.",
            );
        }
        if !log.successors.is_empty() {
            let _ = write!(line, " New replicas are placed on {}.", nodes(&log.successors));
        }
        plan.push(line);
    }
    plan.push(
        "Lost records can include calls, results and steps that were acknowledged. If the disk of a missing replica \
         still exists, start its node instead: nothing is lost then."
            .to_owned(),
    );
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_rpc::proto::recovery::{DocumentVersion, PartitionStore};
    use expect_test::expect;

    fn survivor() -> MetadataHolding {
        MetadataHolding {
            node: 3,
            name: "node3".into(),
            address: "10.0.0.3:5122".into(),
            fingerprint: 0xabc,
            term: 4,
            last: Some(LogPosition { term: 4, node: 1, index: 118 }),
            committed: 117,
            applied: 117,
            voters: vec![1, 2, 3],
            quorum: 2,
            documents: vec![DocumentVersion { key: "nodes".into(), version: 9 }],
            ..MetadataHolding::default()
        }
    }

    fn gone(address: &str) -> MetadataHolding {
        MetadataHolding {
            address: address.into(),
            unreachable: "connection refused".into(),
            ..MetadataHolding::default()
        }
    }

    fn log() -> LogSurvey {
        let voter =
            |node, state, tail| LogVoter { node, storage: 7, state, tail, committed: tail, unreachable: String::new() };
        LogSurvey {
            partition: 5,
            version: 12,
            epoch: 7,
            base: 150,
            voters: vec![
                voter(1, State::Unreachable as i32, 0),
                voter(2, State::OtherDisk as i32, 0),
                voter(3, State::Present as i32, 184),
            ],
            needed: 2,
            stores: vec![PartitionStore { node: 3, applied: 180, state: "active".into() }],
            stuck: true,
            kept: 184,
            known: 184,
            restarts_from_store: false,
            ordered: false,
            obstacle: String::new(),
            successors: Vec::new(),
            offered_store: None,
        }
    }

    #[test]
    fn every_metadata_server_has_a_row() {
        let survey = MetadataSurvey {
            servers: vec![survivor(), gone("10.0.0.1:5122"), gone("10.0.0.2:5122")],
            quorum: false,
            best: 3,
        };
        expect![[r#"
            NODE  NAME   ADDRESS        TERM  LAST   COMMITTED  APPLIED  VOTERS    STATE
            N3    node3  10.0.0.3:5122  4     118@4  117        117      N1 N2 N3  available
            -     -      10.0.0.1:5122  -     -      -          -        -         unreachable: connection refused
            -     -      10.0.0.2:5122  -     -      -          -        -         unreachable: connection refused
        "#]]
        .assert_eq(&metadata_survey(&survey, false));
        expect![[r#"
            node3 (N3) will become the only voting metadata server. It has 1 document and log entries up to 118.
            Later entries of the lost servers cannot be recovered, such as registrations and configuration changes. Nothing is lost if node3 was up to date.
            N1 N2 are considered lost. If they return with their disks, they move their metadata away and rejoin.
            The cluster gets a new fingerprint, and all nodes stop. Start them again unless a supervisor does so."#]].assert_eq(&metadata_plan(&survivor(), &survey).join("\n"));
        expect![[r#"
            {"address":"10.0.0.3:5122","applied":117,"committed":117,"documents":{"nodes":9},"fingerprint":"0000000000000abc","last":118,"last_term":4,"name":"node3","node":"N3","term":4,"unreachable":null,"voters":["N1","N2","N3"]}
            {"address":"10.0.0.1:5122","applied":0,"committed":0,"documents":{},"fingerprint":null,"last":null,"last_term":null,"name":"","node":null,"term":0,"unreachable":"connection refused","voters":[]}
            {"address":"10.0.0.2:5122","applied":0,"committed":0,"documents":{},"fingerprint":null,"last":null,"last_term":null,"name":"","node":null,"term":0,"unreachable":"connection refused","voters":[]}
        "#]].assert_eq(&metadata_survey(&survey, true));
    }

    #[test]
    fn a_skipped_recovery_is_reported_without_waiting() {
        let outcome = |fingerprint, term, index, committed| {
            let server = MetadataHolding {
                fingerprint,
                last: Some(LogPosition { term, node: 1, index }),
                committed,
                applied: 100,
                ..survivor()
            };
            let survey = MetadataSurvey { servers: vec![gone("10.0.0.1:5122"), server], ..MetadataSurvey::default() };
            let outcome = metadata_outcome(&survey, &survivor(), 0xdef);
            outcome.map(|outcome| outcome.map_err(|failure| failure.to_string()))
        };
        assert_eq!(outcome(0xdef, 5, 120, 120), Some(Ok(())));
        assert_eq!(outcome(0xabc, 4, 118, 118), None);
        assert_eq!(outcome(0xabc, 4, 119, 118), None);
        assert_eq!(outcome(0xabc, 5, 119, 117), None);
        let skipped = "node3 skips the recovery: a majority of the metadata servers has returned";
        assert_eq!(outcome(0xabc, 4, 120, 119), Some(Err(skipped.to_owned())));
        // A new leader has replaced the confirmed entry.
        assert_eq!(outcome(0xabc, 5, 118, 118), Some(Err(skipped.to_owned())));
    }

    #[test]
    fn every_log_has_a_row() {
        expect![[r#"
            LOG  EPOCH  BASE  NEEDED  REPLICAS                             STORES  KEPT  KNOWN  STATE
            5    7      150   2/3     N1:unreachable N2:other-disk N3:184  N3:180  <184  <184   no quorum
        "#]]
        .assert_eq(&logs_survey(&[&log()], false));
        expect![[r#"
            log 5: 1 of 3 replicas are available, 2 are required. Records below 184 are kept. Later records are lost, if the lost replicas had any.
            Lost records can include calls, results and steps that were acknowledged. If the disk of a missing replica still exists, start its node instead: nothing is lost then."#]].assert_eq(&logs_plan(&[&log()]).join("\n"));
        let behind = LogSurvey { kept: 190, known: 200, restarts_from_store: true, ..log() };
        expect![[r#"
            log 5: 1 of 3 replicas are available, 2 are required. Records below 190 are kept. Records 190 to 199 and all later ones are lost. The log restarts from the most recent partition store, because no log server has all records that this store has applied.
            Lost records can include calls, results and steps that were acknowledged. If the disk of a missing replica still exists, start its node instead: nothing is lost then."#]].assert_eq(&logs_plan(&[&behind]).join("\n"));
        expect![[r#"
            {"base":150,"epoch":7,"kept":184,"known":184,"needed":2,"obstacle":null,"ordered":false,"partition":5,"restarts_from_store":false,"stores":[{"applied":180,"node":"N3","state":"active"}],"stuck":true,"version":12,"voters":[{"committed":0,"node":"N1","state":"unreachable","storage":"0000000000000007","tail":0,"unreachable":null},{"committed":0,"node":"N2","state":"other-disk","storage":"0000000000000007","tail":0,"unreachable":null},{"committed":184,"node":"N3","state":"present","storage":"0000000000000007","tail":184,"unreachable":null}]}
        "#]].assert_eq(&logs_survey(&[&log()], true));
    }

    #[test]
    fn the_user_types_what_to_lose() {
        let log = log();
        assert_eq!(word(&[&log]), "lose 5");
        assert_eq!(word(&[&log; 5]), "lose records of 5 logs");
    }
}

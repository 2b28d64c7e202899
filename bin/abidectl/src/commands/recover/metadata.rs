//! `abidectl recover metadata`: shows what the metadata servers store, and continues with the best one.

use std::time::Duration;

use abide_recovery::{MetadataOutcome, best_server, metadata_outcome};
use abide_rpc::proto::recovery::{LogPosition, MetadataHolding, MetadataSurvey, RecoverMetadata};
use abide_terminal::note;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::confirmation::confirm_loss;
use crate::client::Node;
use crate::failure::Failure;
use crate::output::{self, json_lines, node, node_names, nodes, or_dash, table, unless_empty};

/// Maximum time to wait for a recovery.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Time between two progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Recovers the cluster from the metadata of one server.
pub(crate) async fn run(asked: &Node, json: bool) -> Result<String, Failure> {
    let survey = asked.survey_metadata().await?;
    output::print(&metadata_survey(&survey, json))?;
    if survey.quorum {
        return Err(Failure::NothingToRecover { what: "a majority of the metadata servers is available".to_owned() });
    }
    let best = best_server(&survey).ok_or(Failure::NoMetadata)?;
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

async fn wait_for_metadata(asked: &Node, best: &MetadataHolding, fingerprint: u64) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // The connected node may be the recovered server, and the other nodes stop when they notice the recovery.
        let survivor = Node::connect_to(&best.address, asked.target()).await;
        let surveyed = match &survivor {
            Ok(survivor) => survivor.survey_metadata().await,
            Err(_) => asked.survey_metadata().await,
        };
        match metadata_outcome(&surveyed.unwrap_or_default(), best, fingerprint) {
            MetadataOutcome::Pending => {}
            MetadataOutcome::Recovered => return Ok(()),
            MetadataOutcome::Skipped => return Err(Failure::RecoverySkipped { name: best.name.clone() }),
        }
        if deadline < Instant::now() {
            let error = survivor.err().map(|error| format!(": {error}")).unwrap_or_default();
            let what = format!("{} has not restarted{error}", best.name);
            return Err(Failure::RecoveryPending { what, hint: "start that node, and then run `abidectl recover`" });
        }
        sleep(POLL_INTERVAL).await;
    }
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
        (true, _) if server.is_outdated => "outdated".to_owned(),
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

pub(super) fn metadata_object(server: &MetadataHolding) -> Value {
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

/// What the recovery of the metadata does, without what it loses.
pub(super) fn metadata_steps(best: &MetadataHolding, survey: &MetadataSurvey) -> Vec<String> {
    let mut steps = vec![
        format!("The metadata continues from {}. Each node then exits, and needs a restart.", best.name),
        "Other metadata servers set their metadata aside and rejoin, also if they return.".to_owned(),
    ];
    let outdated = survey.servers.iter().filter(|server| server.is_outdated);
    let names: Vec<&str> = outdated.map(|server| server.name.as_str()).collect();
    if !names.is_empty() {
        steps.push(format!("Older copies of their directories, which cannot vote: {}", names.join(", ")));
    }
    steps
}

/// What the recovery of the metadata from `best` loses.
pub(super) fn metadata_loss(best: &MetadataHolding) -> String {
    format!("Changes of deployments, settings and tokens that {} has missed, if any.", best.name)
}

fn metadata_plan(best: &MetadataHolding, survey: &MetadataSurvey) -> Vec<String> {
    let mut plan = metadata_steps(best, survey);
    plan.push(format!("What is lost: {}", metadata_loss(best)));
    plan
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::recovery::DocumentVersion;
    use expect_test::expect;

    use super::*;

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

    #[test]
    fn every_metadata_server_has_a_row() {
        let survey = MetadataSurvey {
            servers: vec![survivor(), gone("10.0.0.1:5122"), gone("10.0.0.2:5122")],
            quorum: false,
            best: 3,
            ..MetadataSurvey::default()
        };
        expect![[r#"
            NODE  NAME   ADDRESS        TERM  LAST   COMMITTED  APPLIED  VOTERS    STATE
            N3    node3  10.0.0.3:5122  4     118@4  117        117      N1 N2 N3  available
            -     -      10.0.0.1:5122  -     -      -          -        -         unreachable: connection refused
            -     -      10.0.0.2:5122  -     -      -          -        -         unreachable: connection refused
        "#]]
        .assert_eq(&metadata_survey(&survey, false));
        expect![[r#"
            The metadata continues from node3. Each node then exits, and needs a restart.
            Other metadata servers set their metadata aside and rejoin, also if they return.
            What is lost: Changes of deployments, settings and tokens that node3 has missed, if any."#]]
        .assert_eq(&metadata_plan(&survivor(), &survey).join("\n"));
        expect![[r#"
            {"address":"10.0.0.3:5122","applied":117,"committed":117,"documents":{"nodes":9},"fingerprint":"0000000000000abc","last":118,"last_term":4,"name":"node3","node":"N3","term":4,"unreachable":null,"voters":["N1","N2","N3"]}
            {"address":"10.0.0.1:5122","applied":0,"committed":0,"documents":{},"fingerprint":null,"last":null,"last_term":null,"name":"","node":null,"term":0,"unreachable":"connection refused","voters":[]}
            {"address":"10.0.0.2:5122","applied":0,"committed":0,"documents":{},"fingerprint":null,"last":null,"last_term":null,"name":"","node":null,"term":0,"unreachable":"connection refused","voters":[]}
        "#]].assert_eq(&metadata_survey(&survey, true));
    }
}

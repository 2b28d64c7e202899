//! The part of a plan that recovers the metadata, as JSON and as text.

use abide_rpc::proto::recovery::{MetadataHolding, MetadataSurvey};
use serde_json::{Value, json};

use crate::output::{node, node_names, unless_empty};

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

#[cfg(test)]
mod tests {
    use abide_rpc::proto::recovery::{DocumentVersion, LogPosition};
    use expect_test::expect;

    use super::*;
    use crate::output::json_lines;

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
            documents: vec![DocumentVersion { key: "nodes".into(), version: 9 }],
            ..MetadataHolding::default()
        }
    }

    #[test]
    fn the_object_has_the_position_and_the_documents_of_the_server() {
        expect![[r#"{"address":"10.0.0.3:5122","applied":117,"committed":117,"documents":{"nodes":9},"fingerprint":"0000000000000abc","last":118,"last_term":4,"name":"node3","node":"N3","term":4,"unreachable":null,"voters":["N1","N2","N3"]}"#]]
        .assert_eq(json_lines([metadata_object(&survivor())]).trim_end());
    }
}

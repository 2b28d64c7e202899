//! Describes and converts replication settings.

use abide_rpc::proto::operations::Replication;
use abide_types::ReplicationSpec;

use crate::output::count;

/// A description such as `3 replicas in at least 2 zones, write quorum: 2`.
pub(crate) fn in_words(replication: ReplicationSpec) -> String {
    let ReplicationSpec { replicas, write_quorum, zones, regions } = replication;
    let mut text = match replicas {
        0 => "a replica on each node, at most 3".to_owned(),
        replicas => count(replicas.into(), "replica"),
    };
    let spread: Vec<String> = [(regions, "region"), (zones, "zone")]
        .into_iter()
        .filter(|(number, _)| *number > 0)
        .map(|(number, what)| count(number.into(), what))
        .collect();
    if !spread.is_empty() {
        text.push_str(&format!(" in at least {}", spread.join(" and ")));
    }
    let quorum = match write_quorum {
        0 => "majority".to_owned(),
        quorum => quorum.to_string(),
    };
    format!("{text}, write quorum: {quorum}")
}

pub(crate) fn from_wire(replication: Replication) -> ReplicationSpec {
    let small = |number: u32| u8::try_from(number).unwrap_or(u8::MAX);
    ReplicationSpec {
        replicas: small(replication.replicas),
        write_quorum: small(replication.write_quorum),
        zones: small(replication.zones),
        regions: small(replication.regions),
    }
}

pub(crate) fn to_wire(replication: ReplicationSpec) -> Replication {
    Replication {
        replicas: replication.replicas.into(),
        write_quorum: replication.write_quorum.into(),
        zones: replication.zones.into(),
        regions: replication.regions.into(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn replication_is_described() {
        let words = |text: &str| in_words(text.parse().unwrap());
        assert_eq!(words("2"), "3 replicas, write quorum: 2");
        assert_eq!(words("1"), "1 replica, write quorum: 1");
        assert_eq!(
            words("{region: 1, zone: 2, node: 3}"),
            "3 replicas in at least 1 region and 2 zones, write quorum: majority"
        );
        assert_eq!(words("0"), "a replica on each node, at most 3, write quorum: majority");
    }
}

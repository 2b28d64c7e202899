//! The replication setting: `2`, or `{zone: 2, node: 3}`.

use std::fmt;
use std::str::FromStr;

/// The number and the distribution of replicas.
///
/// A number *n* means that *n* of *2n − 1* replicas must acknowledge a write, so that the cluster
/// tolerates the loss of *n − 1* replicas. The form `{zone: 2, node: 3}` means three replicas in at
/// least two zones, of which a majority must acknowledge a write. The optional fields `region` and
/// `quorum` set the minimum number of regions and another write quorum. 0, the default, selects the
/// values by the number of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct ReplicationSpec {
    /// Replicas per partition; 0 selects three in clusters of at least three nodes, otherwise one.
    pub replicas: u8,
    /// Number of replicas that must acknowledge a write; 0 selects a majority.
    pub write_quorum: u8,
    /// Minimum number of zones for the replicas of a partition; 0 for no requirement.
    pub zones: u8,
    /// Minimum number of regions; 0 for no requirement.
    pub regions: u8,
}

/// More replicas only add cost.
const REPLICAS_MAX: u8 = 17;

impl ReplicationSpec {
    /// The setting for this write quorum; `None` if it requires too many replicas.
    pub fn of_quorum(write_quorum: u8) -> Option<Self> {
        let replicas = write_quorum.checked_mul(2)?.saturating_sub(1);
        (replicas <= REPLICAS_MAX).then_some(Self { replicas, write_quorum, ..Self::default() })
    }

    fn of_fields(text: &str, inner: &str) -> Result<Self, ReplicationParseError> {
        let error = |rule| ReplicationParseError { text: text.to_owned(), rule };
        let mut spec = Self::default();
        for field in inner.split(',').map(str::trim).filter(|field| !field.is_empty()) {
            let (name, value) = field
                .split_once([':', '='])
                .ok_or_else(|| error("a field consists of a name, a colon and a number"))?;
            let value: u8 =
                value.trim().parse().map_err(|_| error("the value of a field must be a number from 0 to 255"))?;
            match name.trim().trim_matches('"') {
                "node" => spec.replicas = value,
                "zone" => spec.zones = value,
                "region" => spec.regions = value,
                "quorum" => spec.write_quorum = value,
                _ => return Err(error("the fields are region, zone, node and quorum")),
            }
        }
        if spec.replicas == 0 {
            spec.replicas = spec.zones.max(spec.regions).max(3);
        }
        if spec.replicas > REPLICAS_MAX {
            return Err(error("the maximum number of replicas is 17"));
        }
        if spec.replicas < spec.zones.max(spec.regions) {
            return Err(error("the number of nodes must not be less than that of zones or regions"));
        }
        if spec.replicas < spec.write_quorum {
            return Err(error("the quorum must not exceed the number of nodes"));
        }
        Ok(spec)
    }
}

impl FromStr for ReplicationSpec {
    type Err = ReplicationParseError;

    fn from_str(text: &str) -> Result<Self, ReplicationParseError> {
        let trimmed = text.trim();
        let inner = trimmed.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        if let Some(inner) = inner {
            return Self::of_fields(text, inner);
        }
        let quorum = trimmed.parse().ok();
        quorum.and_then(Self::of_quorum).ok_or(ReplicationParseError {
            text: text.to_owned(),
            rule: "use a number from 0 to 9, or a form like {zone: 2, node: 3}",
        })
    }
}

/// Formats the setting so that it can be parsed again.
impl fmt::Display for ReplicationSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if Self::of_quorum(self.write_quorum) == Some(*self) {
            return write!(f, "{}", self.write_quorum);
        }
        f.write_str("{")?;
        for (name, value) in [("region", self.regions), ("zone", self.zones), ("quorum", self.write_quorum)] {
            if value > 0 {
                write!(f, "{name}: {value}, ")?;
            }
        }
        write!(f, "node: {}}}", self.replicas)
    }
}

/// An invalid replication setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid replication '{text}': {rule}")]
pub struct ReplicationParseError {
    /// The invalid string.
    pub text: String,
    /// The violated rule.
    pub rule: &'static str,
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn parsed(text: &str) -> [u8; 4] {
        let spec: ReplicationSpec = text.parse().unwrap();
        assert_eq!(spec.to_string().parse(), Ok(spec), "{spec} reads back");
        [spec.replicas, spec.write_quorum, spec.zones, spec.regions]
    }

    #[test]
    fn a_number_is_the_write_quorum_and_a_map_the_replicas() {
        assert_eq!(parsed("0"), [0, 0, 0, 0]);
        assert_eq!(parsed("1"), [1, 1, 0, 0]);
        assert_eq!(parsed(" 2 "), [3, 2, 0, 0]);
        assert_eq!(parsed("{zone: 2, node: 3}"), [3, 0, 2, 0]);
        assert_eq!(parsed("{ node=5, quorum=4 }"), [5, 4, 0, 0]);
        assert_eq!(parsed("{\"region\": 2, \"zone\": 4}"), [4, 0, 4, 2]);
        assert_eq!(parsed("{quorum: 2, node: 3}"), [3, 2, 0, 0]);
    }

    #[test]
    fn errors_explain_the_violated_rule() {
        let wrong = |text: &str| text.parse::<ReplicationSpec>().unwrap_err().to_string();
        assert_eq!(
            wrong("many"),
            "invalid replication 'many': use a number from 0 to 9, or a form like {zone: 2, node: 3}"
        );
        assert_eq!(wrong("10"), wrong("many").replace("many", "10"));
        for (text, rule) in [
            ("{zone: 4, node: 3}", "the number of nodes must not be less than that of zones or regions"),
            ("{rack: 2}", "the fields are region, zone, node and quorum"),
            ("{node: 18}", "the maximum number of replicas is 17"),
            ("{node: 3, quorum: 4}", "the quorum must not exceed the number of nodes"),
            ("{node}", "a field consists of a name, a colon and a number"),
            ("{node: x}", "the value of a field must be a number from 0 to 255"),
        ] {
            assert_eq!(wrong(text), format!("invalid replication '{text}': {rule}"));
        }
    }
}

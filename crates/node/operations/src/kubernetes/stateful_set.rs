//! Asks the API server of Kubernetes about the StatefulSet of this pod.

use std::ops::Range;

use abide_config::Config;
use serde::Deserialize;

pub(super) use super::api::ApiError;
use super::api::{self, read};

/// The set to which this node belongs.
#[derive(Debug, Clone)]
pub struct StatefulSet {
    name: String,
    /// What precedes and follows the ordinal in the name of this node.
    affixes: Option<(String, String)>,
}

impl StatefulSet {
    /// `None` if the node does not follow one.
    pub fn of(config: &Config) -> Option<Self> {
        let name = config.kubernetes.stateful_set.clone()?;
        let pod = std::env::var("POD_NAME").ok();
        Some(Self::new(name, &config.node_name, pod.as_deref()))
    }

    /// The name of the `pod` decides if other parts of the name of the `node` look like one.
    fn new(name: String, node: &str, pod: Option<&str>) -> Self {
        let affixes = node.rmatch_indices(&format!("{name}-")).find_map(|(at, found)| {
            let (before, rest) = node.split_at(at + found.len());
            let after = rest.trim_start_matches(|c: char| c.is_ascii_digit());
            let is_pod = after != rest && pod.is_none_or(|pod| pod == &node[at..node.len() - after.len()]);
            is_pod.then(|| (before.to_owned(), after.to_owned()))
        });
        Self { name, affixes }
    }

    /// The ordinal of a node whose name differs from that of this node in nothing else.
    pub(super) fn ordinal_of(&self, node: &str) -> Option<u32> {
        let (before, after) = self.affixes.as_ref()?;
        node.strip_prefix(before)?.strip_suffix(after)?.parse().ok()
    }

    /// Identifies the set within its Kubernetes.
    pub(super) fn path(&self) -> Result<String, String> {
        let namespace = read("namespace")?;
        Ok(format!("namespaces/{}/statefulsets/{}", namespace.trim(), self.name))
    }

    /// The ordinals of the pods that should run. There are none if the set is deleted.
    pub(super) async fn ordinals(&self) -> Result<Range<u32>, ApiError> {
        #[derive(Deserialize)]
        struct Set {
            metadata: Metadata,
            spec: Spec,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Metadata {
            deletion_timestamp: Option<String>,
        }
        #[derive(Deserialize)]
        struct Spec {
            replicas: u32,
            ordinals: Option<Ordinals>,
        }
        #[derive(Deserialize)]
        struct Ordinals {
            start: Option<u32>,
        }
        let path = self.path().map_err(ApiError::Denied)?;
        let Some(set) = api::get::<Set>(&format!("apis/apps/v1/{path}")).await? else {
            return Ok(0..0);
        };
        let start = set.spec.ordinals.and_then(|ordinals| ordinals.start).unwrap_or(0);
        let replicas = set.metadata.deletion_timestamp.map_or(set.spec.replicas, |_| 0);
        Ok(start..start.saturating_add(replicas))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_like_the_own_one_have_an_ordinal() {
        for (own, other, ordinal) in [
            ("abide-1", "abide-12", Some(12)),
            ("abide-1", "eu-abide-3", None),
            ("abide-1", "abide-3-0", None),
            ("abide-1", "abide-old-1", None),
            ("eu-abide-1", "eu-abide-3", Some(3)),
            ("eu-abide-1", "us-abide-3", None),
            ("abide-1.abide-7", "abide-3.abide-7", Some(3)),
            ("abide-1.abide-7", "abide-1.abide-8", None),
            ("laptop", "abide-3", None),
        ] {
            let set = StatefulSet::new("abide".to_owned(), own, Some("abide-1"));
            assert_eq!(set.ordinal_of(other), ordinal, "{other} for {own}");
        }
    }
}

//! The StatefulSet of each node. A name alone does not tell it, because sets in several namespaces can form one
//! cluster.

use std::collections::BTreeMap;

use abide_metadata::{Document, Metadata, Nodes};
use abide_types::{NodeId, error_chain};
use serde::{Deserialize, Serialize};

use super::StatefulSet;
use crate::commit;

/// The StatefulSet to which each node belongs.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Pods {
    #[serde(skip)]
    version: u64,
    /// [`StatefulSet::path`] by the id of the node.
    sets: BTreeMap<u32, String>,
}

impl Document for Pods {
    const KEY: &'static str = "pods";

    fn version(&self) -> u64 {
        self.version
    }

    fn set_version(&mut self, version: u64) {
        self.version = version;
    }
}

impl Pods {
    /// Records that `own` is a pod of `set`, and forgets removed nodes.
    pub(super) async fn enter(metadata: &Metadata, own: NodeId, set: &StatefulSet) -> Result<(), String> {
        let path = set.path()?;
        let view = metadata.view();
        let entered = commit::change(metadata, |pods: &mut Self| {
            pods.sets.retain(|node, _| !is_removed(&view.nodes, NodeId(*node)));
            Ok(pods.sets.insert(own.0, path.clone()).as_ref() != Some(&path))
        });
        entered.await.map_err(|error| error_chain(&error))
    }

    /// Whether `node` is a pod of `set`. `None` if it has recorded no set.
    pub(super) fn is_in(&self, node: NodeId, set: &StatefulSet) -> Option<bool> {
        let recorded = self.sets.get(&node.0)?;
        Some(set.path().is_ok_and(|path| path == *recorded))
    }
}

fn is_removed(nodes: &Nodes, node: NodeId) -> bool {
    nodes.nodes.get(&node).is_some_and(|entry| entry.state == abide_metadata::NodeState::Removed)
}

//! A node that is a pod of a StatefulSet.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::duration;

/// How a pod follows its StatefulSet. The chart and the manifests set these options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct KubernetesConfig {
    /// Name of the StatefulSet of this pod. With this option, the node leaves the cluster when scaling down removes its
    /// pod. A pod that has lost its volume replaces its former node. The service account of the pod must be allowed to
    /// get the StatefulSet. [default: operators drain and remove nodes]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stateful_set: Option<String>,
    /// How long a pod that has to stop keeps running while the cluster needs it. The grace period of
    /// the pod must exceed the sum of this and `shutdown-timeout`.
    #[serde(with = "duration")]
    pub drain_timeout: Duration,
}

impl Default for KubernetesConfig {
    fn default() -> Self {
        Self { stateful_set: None, drain_timeout: Duration::from_mins(15) }
    }
}

impl KubernetesConfig {
    pub(crate) fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}

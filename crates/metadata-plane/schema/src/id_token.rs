//! The Google ID tokens with which some deployments are called.

/// The ID token that requests to a deployment have, for example to a private service of Google Cloud Run.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct IdToken {
    /// The audience of the token. `None` stands for the origin of the deployment's URI.
    pub audience: Option<String>,
    /// The service account whose identity is used. `None`: the account of the node.
    pub service_account: Option<String>,
}

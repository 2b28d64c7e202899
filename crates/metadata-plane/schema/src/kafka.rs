//! Kafka clusters, subscriptions, and the client properties that are allowed.

use std::collections::BTreeMap;

use abide_types::credentials::{MASK, is_secret_name, masked_address, masked_text};
use abide_types::{SubscriptionId, Timestamp};

use crate::oauth::{self, MECHANISMS, OauthError};

/// The client property for the connection security.
const PROTOCOL: &str = "security.protocol";
/// Client properties that load a library or run a command.
const RUNS_CODE: [&str; 3] = ["plugin.library.paths", "ssl.engine.location", "sasl.kerberos.kinit.cmd"];

/// The client properties that name the brokers. One of them is required.
pub const BROKERS: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];

/// Properties of a Kafka client, by name.
pub type KafkaProperties = BTreeMap<String, String>;

/// The value of a property as it may be shown: without secrets, and without the credentials of URLs.
pub fn masked_property(name: &str, value: &str) -> String {
    if is_secret_name(name) {
        MASK.to_owned()
    } else if BROKERS.contains(&name) {
        masked_address(value)
    } else {
        masked_text(value).into_owned()
    }
}

/// A Kafka cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaCluster {
    /// The name, as used in the sources of subscriptions.
    pub name: String,
    /// The client properties for connecting to the cluster.
    pub properties: KafkaProperties,
    /// When the cluster was registered. Zero for clusters of the configuration file.
    pub created_at: Timestamp,
}

/// Invokes a handler for each record of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// The id.
    pub id: SubscriptionId,
    /// The Kafka cluster.
    pub cluster: String,
    /// The topic.
    pub topic: String,
    /// The service to invoke.
    pub service: String,
    /// The handler to invoke.
    pub handler: String,
    /// Properties of the consumer. They override those of the cluster.
    pub options: KafkaProperties,
    /// When the subscription was created. `None` if an earlier release has stored it without that time.
    pub created_at: Option<Timestamp>,
}

impl Subscription {
    /// `kafka://cluster/topic`.
    pub fn source(&self) -> String {
        format!("kafka://{}/{}", self.cluster, self.topic)
    }

    /// `service://Service/handler`.
    pub fn sink(&self) -> String {
        format!("service://{}/{}", self.service, self.handler)
    }
}

/// The registered clusters and subscriptions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Kafka {
    pub(crate) clusters: BTreeMap<String, KafkaCluster>,
    pub(crate) subscriptions: BTreeMap<SubscriptionId, Subscription>,
}

/// Why a client property is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RefusedProperty {
    /// This build does not support the authentication mechanism: it is not linked with Kerberos.
    #[error(
        "unsupported value '{value}' of the property '{property}'. With the security.protocol 'sasl_plaintext' or \
         'sasl_ssl', set sasl.mechanism to 'PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512' or 'OAUTHBEARER'."
    )]
    Mechanism {
        /// The property.
        property: &'static str,
        /// The value of the property.
        value: String,
    },
    /// The properties for `OAUTHBEARER` are incomplete.
    #[error(transparent)]
    Oauth(#[from] OauthError),
    /// The property would load a library or run a program.
    #[error(
        "the property '{0}' is not allowed, because it could load a library or run a program on this server. Remove it."
    )]
    RunsCode(&'static str),
}

/// Checks that this build supports the authentication mechanism, and that no property runs foreign
/// code.
pub(crate) fn check_properties(properties: &KafkaProperties) -> Result<(), RefusedProperty> {
    if let Some(property) = RUNS_CODE.iter().find(|name| properties.contains_key(**name)) {
        return Err(RefusedProperty::RunsCode(property));
    }
    let protocol = properties.get(PROTOCOL).map(|value| value.to_lowercase());
    // The client validates all other values.
    if !matches!(protocol.as_deref(), Some("sasl_plaintext" | "sasl_ssl")) {
        return Ok(());
    }
    let given = MECHANISMS.iter().find_map(|name| Some((*name, properties.get(*name)?.as_str())));
    // Without the property, the client uses GSSAPI (Kerberos), which this build does not support.
    match given.unwrap_or((MECHANISMS[0], "GSSAPI")) {
        (_, "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512") => Ok(()),
        (_, oauth::MECHANISM) => Ok(oauth::check(properties)?),
        (property, value) => Err(RefusedProperty::Mechanism { property, value: value.to_owned() }),
    }
}

//! All changes to Kafka clusters and subscriptions: see `docs/reference/admin-api.md`, "Kafka
//! clusters and subscriptions".
//!
//! Clusters are registered through the admin API or defined in the configuration file of a node. A
//! cluster of the file hides a registered one with the same name and cannot be changed here. Start
//! at [`Schema::add_subscription`].

use abide_service_protocol::ErrorCode;
use abide_types::SubscriptionId;

use crate::kafka::{BROKERS, KafkaCluster, KafkaProperties, RefusedProperty, Subscription, check_properties};
use crate::schema::Schema;

const GROUP_ID: &str = "group.id";
const CLIENT_ID: &str = "client.id";
const CLIENT_ID_DEFAULT: &str = "restate";

/// Why a change to a Kafka cluster was rejected. Clients of the admin API see these messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KafkaClusterError {
    /// The name is already registered.
    #[error("kafka cluster '{0}' already exists in schema registry")]
    Exists(String),
    /// The name is used in the configuration file.
    #[error(
        "kafka cluster '{0}' conflicts with static configuration. \
         Cluster names in schema registry cannot override statically configured clusters."
    )]
    Hidden(String),
    /// The cluster is defined in the configuration file.
    #[error(
        "kafka cluster '{0}' cannot be updated, because it was defined in the restate configuration file. \
         Update the configuration file directly, or remove the configuration file"
    )]
    Configured(String),
    /// No property names the brokers.
    #[error("kafka cluster '{0}' properties must contain either 'bootstrap.servers' or 'metadata.broker.list'")]
    NoBrokers(String),
    /// A property is rejected.
    #[error("kafka cluster '{cluster}': {reason}")]
    Unsupported {
        /// The cluster.
        cluster: String,
        /// The cause.
        reason: RefusedProperty,
    },
    /// The cluster to update does not exist.
    #[error("not found in the schema registry: kafka cluster '{0}'")]
    NotFound(String),
    /// The cluster to remove does not exist.
    #[error("not found in the schema registry: kafka cluster named '{0}'")]
    NothingToRemove(String),
    /// A subscription uses the cluster.
    #[error(
        "Removing the kafka cluster '{cluster}' leads to subscription '{subscription}' being orphan. \
         Remove the subscription first, or use the 'force' flag."
    )]
    InUse {
        /// The cluster.
        cluster: String,
        /// The first subscription that uses it.
        subscription: SubscriptionId,
    },
}

/// Why a change to a subscription was rejected. Clients of the admin API see these messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionError {
    /// The id is in use.
    #[error("subscription {0} already exists")]
    Exists(SubscriptionId),
    /// A request without an id differs from a subscription only in its options.
    #[error(
        "subscription {existing} has the same source and sink, but other options. To change its options, delete it, \
         and create it again with the id '{existing}' and the same `group.id`. To run each record twice, set `id` to a \
         new one, such as '{unused}'."
    )]
    Second {
        /// The subscription that exists.
        existing: SubscriptionId,
        /// An id for a second one.
        unused: SubscriptionId,
    },
    /// Kafka would divide the records between two handlers.
    #[error(
        "{0} reads this topic with the same consumer group, so each handler would get only a part of the records. Give \
         each subscription its own `group.id`, or delete that one first."
    )]
    GroupInUse(SubscriptionId),
    /// The source names an unknown cluster.
    #[error("Kafka cluster '{name}' not found. Available clusters: {known:?}")]
    ClusterNotFound {
        /// The name.
        name: String,
        /// The known clusters.
        known: Vec<String>,
    },
    /// The sink names an unknown handler.
    #[error("invalid sink URI '{0}': cannot find service/handler specified in the sink URI.")]
    HandlerNotFound(String),
    /// Only other services can call the handler.
    #[error("invalid sink URI '{0}': the handler is not public.")]
    NotPublic(String),
    /// The Kafka cluster names a consumer group, and the subscription does not. A new group would skip the backlog of
    /// that one, and joining it would take records from its other members.
    #[error(
        "cannot choose a consumer group, because the Kafka cluster has the `group.id` '{0}': set `group.id` in the \
         `options` of the subscription, to that name to continue its backlog, or else to a new name"
    )]
    GroupNotChosen(String),
    /// An option is rejected.
    #[error(transparent)]
    Unsupported(RefusedProperty),
    /// The subscription to remove does not exist.
    #[error("not found in the schema registry: subscription with id '{0}'")]
    NothingToRemove(SubscriptionId),
}

impl SubscriptionError {
    /// The documented error code, if there is one.
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Exists(_) | Self::HandlerNotFound(_) | Self::NotPublic(_) => Some(ErrorCode::Meta0009),
            Self::Second { .. }
            | Self::GroupInUse(_)
            | Self::ClusterNotFound { .. }
            | Self::GroupNotChosen(_)
            | Self::Unsupported(_)
            | Self::NothingToRemove(_) => None,
        }
    }
}

impl Schema {
    /// Returns a Kafka cluster.
    pub fn kafka_cluster(&self, name: &str) -> Option<&KafkaCluster> {
        let configured = &self.defaults().kafka_clusters;
        configured.get(name).or_else(|| self.kafka().clusters.get(name))
    }

    /// The registered Kafka clusters by name, followed by those of the configuration file.
    pub fn kafka_clusters(&self) -> impl Iterator<Item = &KafkaCluster> {
        let configured = &self.defaults().kafka_clusters;
        let registered = self.kafka().clusters.values();
        registered.filter(|cluster| !configured.contains_key(&cluster.name)).chain(configured.values())
    }

    /// Whether a Kafka cluster is defined in the configuration file.
    pub fn is_configured_kafka_cluster(&self, name: &str) -> bool {
        self.defaults().kafka_clusters.contains_key(name)
    }

    /// Returns a subscription.
    pub fn subscription(&self, id: SubscriptionId) -> Option<&Subscription> {
        self.kafka().subscriptions.get(&id)
    }

    /// All subscriptions, ordered by id.
    pub fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.kafka().subscriptions.values()
    }

    /// The consumer properties of a subscription: those of its cluster, overridden by its own.
    /// `None` if the cluster no longer exists.
    pub fn consumer_properties(&self, subscription: &Subscription) -> Option<KafkaProperties> {
        let mut properties = self.kafka_cluster(&subscription.cluster)?.properties.clone();
        properties.extend(subscription.options.clone());
        Some(properties)
    }

    /// Returns this schema with an additional Kafka cluster.
    pub fn add_kafka_cluster(&self, cluster: KafkaCluster) -> Result<Self, KafkaClusterError> {
        if self.is_configured_kafka_cluster(&cluster.name) {
            return Err(KafkaClusterError::Hidden(cluster.name));
        }
        if self.kafka().clusters.contains_key(&cluster.name) {
            return Err(KafkaClusterError::Exists(cluster.name));
        }
        check(&cluster.name, &cluster.properties)?;
        Ok(self.change_kafka(|kafka| {
            kafka.clusters.insert(cluster.name.clone(), cluster);
        }))
    }

    /// Returns this schema with changed properties of a Kafka cluster.
    pub fn update_kafka_cluster(&self, name: &str, properties: KafkaProperties) -> Result<Self, KafkaClusterError> {
        if self.is_configured_kafka_cluster(name) {
            return Err(KafkaClusterError::Configured(name.to_owned()));
        }
        let known = self.kafka().clusters.get(name).cloned();
        let mut cluster = known.ok_or_else(|| KafkaClusterError::NotFound(name.to_owned()))?;
        check(name, &properties)?;
        cluster.properties = properties;
        Ok(self.change_kafka(|kafka| {
            kafka.clusters.insert(name.to_owned(), cluster);
        }))
    }

    /// Returns this schema without a Kafka cluster. With `force`, its subscriptions are kept and
    /// stay idle until the cluster is registered again.
    pub fn remove_kafka_cluster(&self, name: &str, force: bool) -> Result<Self, KafkaClusterError> {
        if self.is_configured_kafka_cluster(name) {
            return Err(KafkaClusterError::Configured(name.to_owned()));
        }
        if !self.kafka().clusters.contains_key(name) {
            return Err(KafkaClusterError::NothingToRemove(name.to_owned()));
        }
        let user = self.subscriptions().find(|user| user.cluster == name);
        if let Some(user) = user
            && !force
        {
            return Err(KafkaClusterError::InUse { cluster: name.to_owned(), subscription: user.id });
        }
        Ok(self.change_kafka(|kafka| {
            kafka.clusters.remove(name);
        }))
    }

    /// The other subscriptions that send the records of the same topic to the same handler.
    pub fn subscriptions_beside<'a>(
        &'a self,
        subscription: &'a Subscription,
    ) -> impl Iterator<Item = &'a Subscription> {
        self.subscriptions().filter(|other| other.id != subscription.id && other.has_ends_of(subscription))
    }

    /// The subscriptions of other handlers that read the same topic with the same consumer group.
    pub fn subscriptions_in_group_of<'a>(
        &'a self,
        subscription: &'a Subscription,
    ) -> impl Iterator<Item = &'a Subscription> {
        // The same brokers can be registered under two names.
        let reading = |subscription: &'a Subscription| {
            let mut properties = self.consumer_properties(subscription)?;
            let brokers = BROKERS.iter().find_map(|name| properties.remove(*name));
            Some((brokers, properties.remove(GROUP_ID), &subscription.topic))
        };
        let own = reading(subscription);
        self.subscriptions().filter(move |other| other.sink() != subscription.sink() && reading(other) == own)
    }

    /// Returns this schema with an additional subscription. The consumer group and client id get
    /// default values.
    pub fn add_subscription(&self, mut subscription: Subscription) -> Result<Self, SubscriptionError> {
        if self.subscription(subscription.id).is_some() {
            return Err(SubscriptionError::Exists(subscription.id));
        }
        let Some(cluster) = self.kafka_cluster(&subscription.cluster) else {
            let known = self.kafka_clusters().map(|known| known.name.clone());
            return Err(SubscriptionError::ClusterNotFound { known: known.collect(), name: subscription.cluster });
        };
        match self.resolve(&subscription.service, &subscription.handler) {
            Ok(handler) if handler.public => {}
            Ok(_) => return Err(SubscriptionError::NotPublic(subscription.sink())),
            Err(_) => return Err(SubscriptionError::HandlerNotFound(subscription.sink())),
        }
        // The options override the properties of the cluster. For clusters of the configuration
        // file, the properties are checked here for the first time.
        let mut both = cluster.properties.clone();
        both.extend(subscription.options.clone());
        check_properties(&both).map_err(SubscriptionError::Unsupported)?;
        let options = &mut subscription.options;
        if let Some(group) = cluster.properties.get(GROUP_ID).filter(|_| !options.contains_key(GROUP_ID)) {
            return Err(SubscriptionError::GroupNotChosen(group.clone()));
        }
        options.entry(GROUP_ID.to_owned()).or_insert_with(|| subscription.id.to_string());
        if !cluster.properties.contains_key(CLIENT_ID) {
            options.entry(CLIENT_ID.to_owned()).or_insert_with(|| CLIENT_ID_DEFAULT.to_owned());
        }
        Ok(self.change_kafka(|kafka| {
            kafka.subscriptions.insert(subscription.id, subscription);
        }))
    }

    /// Returns this schema without a subscription.
    pub fn remove_subscription(&self, id: SubscriptionId) -> Result<Self, SubscriptionError> {
        if self.subscription(id).is_none() {
            return Err(SubscriptionError::NothingToRemove(id));
        }
        Ok(self.change_kafka(|kafka| {
            kafka.subscriptions.remove(&id);
        }))
    }
}

impl Subscription {
    /// Whether this subscription is the one that a request for `wanted` asks for: it has the same source, sink and
    /// options. Ids and options that have their default values are not compared.
    pub fn fulfills(&self, wanted: &Self) -> bool {
        self.has_ends_of(wanted) && self.chosen_options_for(self.id).eq(wanted.chosen_options_for(self.id))
    }

    fn has_ends_of(&self, other: &Self) -> bool {
        self.source() == other.source() && self.sink() == other.sink()
    }

    /// The options that differ from the defaults of the subscription `id`.
    fn chosen_options_for(&self, id: SubscriptionId) -> impl Iterator<Item = (&String, &String)> {
        self.options.iter().filter(move |(name, value)| match name.as_str() {
            GROUP_ID => **value != id.to_string(),
            CLIENT_ID => *value != CLIENT_ID_DEFAULT,
            _ => true,
        })
    }
}

fn check(name: &str, properties: &KafkaProperties) -> Result<(), KafkaClusterError> {
    check_brokers(name, properties)?;
    check_properties(properties).map_err(|reason| KafkaClusterError::Unsupported { cluster: name.to_owned(), reason })
}

fn check_brokers(name: &str, properties: &KafkaProperties) -> Result<(), KafkaClusterError> {
    if BROKERS.iter().any(|brokers| properties.contains_key(*brokers)) {
        return Ok(());
    }
    Err(KafkaClusterError::NoBrokers(name.to_owned()))
}

#[cfg(test)]
mod tests;

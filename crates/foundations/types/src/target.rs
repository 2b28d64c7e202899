//! The target of an invocation.

use std::fmt;

use crate::generated_key::{TIME_BYTES, parse_generated_key, selected_partition_key};
use crate::ids::InvocationId;
use crate::partitioning::{PartitionKey, ServiceKeys, named_uuid};

/// The built-in object whose handlers write to streams. No service can register a name that begins with `restate`.
pub const STREAMS_SERVICE: &str = "restate.streams";

/// The type of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ServiceKind {
    /// Without keys and state.
    Service,
    /// With state per key, and one exclusive handler at a time per key.
    VirtualObject,
    /// With one `run` per key, and with promises.
    Workflow,
}

impl ServiceKind {
    /// Whether its invocations have a key.
    pub const fn is_keyed(self) -> bool {
        !matches!(self, Self::Service)
    }
}

/// How a handler runs concurrently with others of the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum HandlerKind {
    /// A handler of a plain service.
    Plain,
    /// A handler of a virtual object that can write state. Runs one at a time, in order of arrival.
    Exclusive,
    /// A handler of a virtual object or workflow that only reads state. Any number can run
    /// concurrently.
    Shared,
    /// The `run` handler of a workflow. Runs once per key.
    Workflow,
}

impl HandlerKind {
    /// Whether the handler may change the state of its key.
    pub const fn writes_state(self) -> bool {
        matches!(self, Self::Exclusive | Self::Workflow)
    }
}

/// The service, key and handler of an invocation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct InvocationTarget {
    /// Name of the service.
    pub service: String,
    /// The key of the object or workflow; `None` for plain services.
    pub key: Option<String>,
    /// Name of the handler.
    pub handler: String,
    /// Kind of the service.
    pub service_kind: ServiceKind,
    /// Kind of the handler.
    pub handler_kind: HandlerKind,
}

impl InvocationTarget {
    /// Creates the ID of an invocation of this target in a cluster with `keys`. Workflow runs and calls with an
    /// idempotency key have deterministic IDs, so that a retry finds the existing invocation. For other calls, the last
    /// bits of `random` select the partition key of a plain service, and all of it is the UUID.
    ///
    /// The same target and key identify different invocations in different scopes. All invocations of a scope belong to
    /// one partition, which can therefore count them.
    pub fn id(
        &self,
        keys: ServiceKeys,
        scope: Option<&str>,
        idempotency_key: Option<&str>,
        random: u128,
    ) -> InvocationId {
        let id = self.ordered_id(scope, idempotency_key, random);
        if scope.is_some() || self.key.is_some() {
            return id;
        }
        let selected =
            idempotency_key.and_then(parse_generated_key).and_then(|ulid| selected_partition_key(ulid, &self.service));
        let key = || keys.key(&self.service, idempotency_key, random as u64);
        InvocationId::new(selected.unwrap_or_else(key), id.uuid())
    }

    /// As [`Self::scoped_id`], without a scope.
    pub fn invocation_id(&self, idempotency_key: Option<&str>, random: u128) -> InvocationId {
        self.scoped_id(None, idempotency_key, random)
    }

    /// As [`Self::id`] with [`ServiceKeys::Few`]. Right in each cluster if the invocation has a key or a scope.
    pub fn scoped_id(&self, scope: Option<&str>, idempotency_key: Option<&str>, random: u128) -> InvocationId {
        self.id(ServiceKeys::Few, scope, idempotency_key, random)
    }

    /// As [`Self::scoped_id`] in the version in which no generated idempotency key selects its partition.
    pub fn ordered_id(&self, scope: Option<&str>, idempotency_key: Option<&str>, random: u128) -> InvocationId {
        let id = self.hashed_id(scope, idempotency_key, random);
        let named = idempotency_key.filter(|_| self.handler_kind != HandlerKind::Workflow);
        let Some(ulid) = named.and_then(parse_generated_key) else {
            return id;
        };
        let mut uuid = id.uuid();
        uuid[..TIME_BYTES].copy_from_slice(&ulid.to_be_bytes()[..TIME_BYTES]);
        InvocationId::new(id.partition_key(), uuid)
    }

    /// As [`Self::scoped_id`] in the versions that treat a generated idempotency key like any other.
    pub fn hashed_id(&self, scope: Option<&str>, idempotency_key: Option<&str>, random: u128) -> InvocationId {
        let key = self.key.as_deref();
        let uuid = if self.handler_kind == HandlerKind::Workflow {
            let parts = [Some("wf"), scope, Some(&self.service), key.or(Some(""))];
            named_uuid(parts)
        } else if let Some(idempotency_key) = idempotency_key {
            let parts = [Some("ik"), scope, Some(&self.service), key];
            let rest = [Some(self.handler.as_str()), Some(idempotency_key)];
            named_uuid(parts.into_iter().chain(rest))
        } else {
            random.to_be_bytes()
        };
        let partition_key = match (scope, key) {
            (Some(scope), _) => PartitionKey::of_scope(scope),
            (None, Some(key)) => PartitionKey::of_key(key),
            (None, None) => ServiceKeys::Few.key(&self.service, idempotency_key, random as u64),
        };
        InvocationId::new(partition_key, uuid)
    }

    /// Whether an invocation has the partition key of a scope, and not because of its own key. It need not belong to
    /// the scope: a callee can have that partition key from an object whose key equals the name of the scope.
    pub fn is_placed_by_scope(&self, id: InvocationId, scope: &str) -> bool {
        self.key.as_deref() != Some(scope) && PartitionKey::of_scope(scope) == id.partition_key()
    }
}

impl fmt::Display for InvocationTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some(key) => write!(f, "{}/{}/{}", self.service, key, self.handler),
            None => write!(f, "{}/{}", self.service, self.handler),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(service: &str, key: Option<&str>, handler: &str, kind: HandlerKind) -> InvocationTarget {
        InvocationTarget {
            service: service.into(),
            key: key.map(Into::into),
            handler: handler.into(),
            service_kind: match (key, kind) {
                (None, _) => ServiceKind::Service,
                (_, HandlerKind::Workflow) => ServiceKind::Workflow,
                _ => ServiceKind::VirtualObject,
            },
            handler_kind: kind,
        }
    }

    #[test]
    fn a_key_is_not_mistaken_for_a_scope() {
        let object = target("counter", Some("eu"), "add", HandlerKind::Exclusive);
        assert!(!object.is_placed_by_scope(object.invocation_id(None, 7), "eu"));
        let service = target("greeter", None, "greet", HandlerKind::Plain);
        assert!(service.is_placed_by_scope(service.scoped_id(Some("eu"), None, 7), "eu"));
        assert!(!service.is_placed_by_scope(service.invocation_id(None, 7), "eu"));
    }

    #[test]
    fn deterministic_ids_match_the_reference() {
        let workflow = target("wf", Some("w1"), "run", HandlerKind::Workflow);
        assert_eq!(workflow.invocation_id(None, 7).to_string(), "inv_12kpUQONmeFb3IK6RCJLdYH3vHXJkyyray");
        let service = target("greeter", None, "greet", HandlerKind::Plain);
        assert_eq!(service.invocation_id(Some("k10"), 7).to_string(), "inv_1lmfX5cbbSnS2DgKYygpElnlIRLYeqD5aQ");
        let scoped = target("Callee", None, "echo", HandlerKind::Plain);
        assert_eq!(scoped.scoped_id(Some("tenA"), Some("q1"), 7).to_string(), "inv_148CuKhhIMaj4sk2S8oZNbd6PR2JINOV9N");
        let scoped = target("Wf", Some("wk"), "run", HandlerKind::Workflow);
        assert_eq!(scoped.scoped_id(Some("tenA"), None, 7).to_string(), "inv_148CuKhhIMaj0S2V0zH4gCUtpBWNlh9TLG");
        let object = target("counter", Some("k1"), "add", HandlerKind::Exclusive);
        assert_eq!(object.invocation_id(Some("k10"), 7).to_string(), "inv_1foAirY4KKzi2z575de9oJaWADn6BWZ4Kk");
    }

    #[test]
    fn keys_that_released_versions_have_generated_keep_their_ids() {
        let service = target("greeter", None, "greet", HandlerKind::Plain);
        for key in ["01KD000000abde00000000000X", "07ZZZZZZZZabdeZZZZZZZZZZZZ"] {
            let id = service.invocation_id(Some(key), 0);
            assert_eq!(id, service.ordered_id(None, Some(key), 0));
            let hashed = ServiceKeys::Few.key("greeter", Some(key), 0);
            assert_eq!(id.partition_key(), hashed);
        }
    }

    #[test]
    fn a_generated_key_does_not_move_an_object_or_a_scope() {
        let key = Some("20KD000000abde00000000000X");
        let object = target("counter", Some("k1"), "add", HandlerKind::Exclusive);
        let id = object.invocation_id(key, 0);
        assert_eq!(id.partition_key(), PartitionKey::of_key("k1"));
        let service = target("greeter", None, "greet", HandlerKind::Plain);
        assert!(service.is_placed_by_scope(service.scoped_id(Some("eu"), key, 0), "eu"));
    }

    #[test]
    fn ids_of_generated_keys_sort_by_time_and_differ_between_handlers() {
        let id = |handler, millis: u128| {
            let ulid = crate::with_mark(millis << 80);
            let text = &mut [0; 26];
            let object = target("counter", Some("k1"), handler, HandlerKind::Exclusive);
            object.invocation_id(Some(crate::generated_key(ulid, text)), 0)
        };
        assert!((0..1000).map(|millis| id("add", millis)).is_sorted());
        assert_ne!(id("add", 1), id("reset", 1));
    }
}

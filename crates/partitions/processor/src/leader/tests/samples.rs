//! The targets, effects and ids that the steps of a test name.

use abide_invoker::api::{Effect, PinnedDeployment};
use abide_service_protocol::{MessageType, RawEntry};
use abide_types::{DeploymentId, HandlerKind, InvocationId, InvocationTarget, PartitionKey, ServiceKind};

pub(super) fn greeter() -> InvocationTarget {
    InvocationTarget {
        service: "Greeter".to_owned(),
        key: None,
        handler: "greet".to_owned(),
        service_kind: ServiceKind::Service,
        handler_kind: HandlerKind::Plain,
    }
}

pub(super) fn clock(key: &str) -> InvocationTarget {
    InvocationTarget {
        service: "Clock".to_owned(),
        key: Some(key.to_owned()),
        handler: "tick".to_owned(),
        service_kind: ServiceKind::VirtualObject,
        handler_kind: HandlerKind::Shared,
    }
}

pub(super) fn workflow(key: &str) -> InvocationTarget {
    InvocationTarget {
        service: "Order".to_owned(),
        key: Some(key.to_owned()),
        handler: "run".to_owned(),
        service_kind: ServiceKind::Workflow,
        handler_kind: HandlerKind::Workflow,
    }
}

pub(super) fn command(ty: MessageType, message: &impl prost::Message, ack: bool) -> Effect {
    let entry = RawEntry { ty: ty.code(), payload: message.encode_to_vec().into() };
    Effect::Command { entry, callee: None, ack }
}

/// The first effect of an attempt.
pub(super) fn pinned() -> Effect {
    Effect::Pinned(PinnedDeployment { deployment: DeploymentId(7), protocol: 5, code_version: None })
}

/// An id that contains the name.
pub(super) fn id(name: &str) -> InvocationId {
    let mut uuid = [0; 16];
    uuid[..name.len()].copy_from_slice(name.as_bytes());
    InvocationId::new(PartitionKey(1), uuid)
}

pub(super) fn name(id: InvocationId) -> String {
    let uuid = id.uuid();
    let name = uuid.iter().take_while(|byte| **byte != 0);
    name.map(|byte| char::from(*byte)).collect()
}

//! Connects the log of a process to the other nodes, without keeping the connections alive after the process has ended.

use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_log::{BoxFuture, LogTransport};
use abide_rpc::{CallError, Fabric, SendError, Service};
use abide_types::NodeId;
use bytes::Bytes;

/// Carries the messages of the log. The reference is weak, because the connections have the log service.
pub(crate) struct WeakTransport(Weak<Fabric>);

impl WeakTransport {
    pub(crate) fn of(fabric: &Arc<Fabric>) -> Arc<dyn LogTransport> {
        Arc::new(Self(Arc::downgrade(fabric)))
    }
}

impl LogTransport for WeakTransport {
    fn send(&self, to: NodeId, payload: Bytes) -> Result<(), SendError> {
        let fabric = self.0.upgrade().ok_or(SendError::Unreachable)?;
        fabric.send(to, Service::Log, payload)
    }

    fn call(&self, to: NodeId, payload: Bytes, deadline: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let fabric = self.0.upgrade().ok_or(CallError::Unreachable)?;
            fabric.call(to, Service::Log, payload, deadline).await
        })
    }

    fn connection(&self, to: NodeId) -> Option<u64> {
        self.0.upgrade()?.connection(to)
    }
}

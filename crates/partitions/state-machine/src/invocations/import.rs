//! Stores the results and promises that another server has retained. Start at [`Transaction::import`].

use abide_types::InvocationId;

use super::retention::is_forgotten;
use crate::apply::Transaction;
use crate::proto::import::Kind;
use crate::proto::{Import, ImportedPromise, ImportedResult, Invocation, ServiceKind};
use crate::store::StoreError;

impl Transaction<'_> {
    /// Changes nothing that exists, so that a client can repeat it.
    pub(crate) fn import(&mut self, import: Import) -> Result<(), StoreError> {
        match import.kind {
            Some(Kind::Result(result)) => self.import_result(*result),
            Some(Kind::Promise(promise)) => self.import_promise(*promise),
            None => Ok(()),
        }
    }

    fn import_result(&mut self, result: ImportedResult) -> Result<(), StoreError> {
        let (Some(id), Some(outcome)) = (InvocationId::from_bytes(&result.id), result.outcome) else {
            return Ok(());
        };
        if let Some(existing) = self.load(&id)? {
            if !is_forgotten(&existing, self.expiry_cutoff()) {
                return Ok(());
            }
            self.delete_invocation(&id, existing)?;
        }
        let completed_at = result.completed_at.min(self.at.0);
        let mut invocation = Invocation {
            target: result.target,
            incarnation: self.incarnation(),
            created_at: result.created_at.min(completed_at),
            completed_at,
            idempotency_key: result.idempotency_key,
            concurrency_scope: result.concurrency_scope.map(Box::new),
            // The index of expiry has no pages in the past. An expired run still has to delete the state of its key.
            completion_retention_ms: result.retention_ms.max(self.at.0 - completed_at),
            ..Default::default()
        };
        self.identify(&id, &mut invocation);
        self.index_creation(&id);
        self.add_names(&id, &mut invocation, &[]);
        // No repair is possible without a journal, so a failure opens no incident.
        invocation.is_dismissed = self.set_outcome(&mut invocation, outcome)?.is_failure();
        self.store_completed(&id, invocation)
    }

    fn import_promise(&mut self, promise: ImportedPromise) -> Result<(), StoreError> {
        let (Some(run), Some(outcome)) = (InvocationId::from_bytes(&promise.run), promise.outcome) else {
            return Ok(());
        };
        let workflow = self.open_key(ServiceKind::Workflow, &promise.service, &promise.key)?;
        self.resolve_promise(&run, &workflow, &promise.name, outcome).map(drop)
    }
}

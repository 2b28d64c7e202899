//! Collects what is imported into requests of a bounded size. Start at [`Batch`].

use abide_admin_types::imports::{
    IMPORTS_MAX, ImportRequest, ImportResponse, ImportedInvocation, ImportedOutcome, ImportedPair,
};
use reqwest::Method;
use serde::Deserialize;

use crate::failure::Failure;
use crate::server::{Server, decode, retry};

/// A batch is sent when it has this size. Its last part can have any size.
const BYTES_ENOUGH: usize = 1 << 20;

/// The columns of `sys_invocation_status` that name an invocation.
#[derive(Deserialize)]
pub(super) struct Named {
    pub(super) id: String,
    target_service_name: String,
    target_service_key: Option<String>,
    target_handler_name: String,
    scope: Option<String>,
    limit_key: Option<String>,
    pub(super) idempotency_key: Option<String>,
}

impl Named {
    pub(super) const COLUMNS: &str =
        "id, target_service_name, target_service_key, target_handler_name, scope, limit_key, idempotency_key";

    /// A call with an idempotency key can have another ID in Abide.
    pub(super) fn is_copy_of(&self, original: &Self) -> bool {
        let has_same_target = self.target_service_name == original.target_service_name
            && self.target_service_key == original.target_service_key
            && self.target_handler_name == original.target_handler_name
            && self.scope == original.scope;
        let has_same_key = self.idempotency_key.is_some() && self.idempotency_key == original.idempotency_key;
        self.id == original.id || has_same_target && has_same_key
    }
}

impl From<Named> for ImportedInvocation {
    fn from(row: Named) -> Self {
        Self {
            id: row.id,
            service: row.target_service_name,
            key: row.target_service_key,
            handler: row.target_handler_name,
            scope: row.scope,
            limit_key: row.limit_key.filter(|key| !key.is_empty()),
            idempotency_key: row.idempotency_key,
        }
    }
}

pub(super) fn pairs(pairs: impl IntoIterator<Item = (String, String)>) -> Vec<ImportedPair> {
    pairs.into_iter().map(|(name, value)| ImportedPair { name, value }).collect()
}

/// The size of the parts of an invocation that users choose.
pub(super) fn size_of_names(invocation: &ImportedInvocation) -> usize {
    [&invocation.key, &invocation.idempotency_key].into_iter().flatten().map(String::len).sum()
}

pub(super) fn size_of_outcome(outcome: &ImportedOutcome) -> usize {
    match outcome {
        ImportedOutcome::ValueBase64(value) => value.len(),
        ImportedOutcome::Failure(failure) => failure.message.len() + size_of_pairs(&failure.metadata),
    }
}

pub(super) fn size_of_pairs(pairs: &[ImportedPair]) -> usize {
    pairs.iter().map(|pair| pair.name.len() + pair.value.len()).sum()
}

/// One request.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) request: ImportRequest,
    /// The size of the keys and values in it.
    pub(super) bytes: usize,
}

/// The IDs of an imported invocation.
pub(super) struct Ids {
    pub(super) at_source: String,
    pub(super) in_abide: String,
}

impl Batch {
    pub(super) fn len(&self) -> usize {
        self.request.calls.len() + self.request.results.len() + self.request.promises.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= IMPORTS_MAX || self.bytes >= BYTES_ENOUGH
    }

    /// Returns when Abide has stored everything, and leaves the batch empty.
    pub(super) async fn send(&mut self, abide: &Server) -> Result<Vec<Ids>, Failure> {
        let Self { request, .. } = std::mem::take(self);
        let sent = retry(|| abide.transfer(Method::POST, "/api/v1/imports", |builder| builder.json(&request))).await;
        let sent = sent.map_err(|failure| failure.advise(413, "raise `networking.message-size-limit` of Abide"))?;
        let response: ImportResponse = decode(sent).await?;
        let calls = request.calls.into_iter().map(|call| call.invocation.id).zip(response.calls);
        let results = request.results.into_iter().map(|result| result.invocation.id).zip(response.results);
        Ok(calls.chain(results).map(|(at_source, in_abide)| Ids { at_source, in_abide }).collect())
    }
}

pub(super) fn count_changed(ids: &[Ids]) -> usize {
    ids.iter().filter(|ids| ids.at_source != ids.in_abide).count()
}

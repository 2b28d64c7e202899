//! Finds invocations by their idempotency keys. Start at [`PartitionClient::find_by_keys`].

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use abide_state_machine::keys::{self, Table};
use abide_state_machine::{NAMES_COMPLETE, is_name};
use abide_types::{InvocationId, PartitionId};

use crate::PartitionClient;
use crate::rows::{only_key, page_of};
use crate::scan::ScanError;

/// The largest number of keys that are looked up in the index. More keys need a scan.
const KEYS_MAX: usize = 256;

impl PartitionClient {
    /// Returns the invocations of a partition that may have one of these idempotency keys, or keys within a scope.
    /// `None` if only a scan can find them: the keys are too many, one is a generated key, or the index is incomplete.
    pub async fn find_by_keys(
        &self,
        partition: PartitionId,
        names: &BTreeSet<String>,
    ) -> Result<Option<BTreeSet<InvocationId>>, ScanError> {
        if names.len() > KEYS_MAX || !names.iter().all(|name| is_name(name)) {
            return Ok(None);
        }
        let prefixes: BTreeSet<_> = names.iter().map(|name| keys::named(name)).collect();
        let ranges = prefixes.iter().map(|prefix| prefix.clone()..keys::prefix_end(prefix));
        let state = only_key(keys::table_start(Table::Name));
        let request = page_of(std::iter::once(state).chain(ranges).collect());
        let mut found = None;
        self.for_each_row(partition, request, |row| {
            match (&mut found, keys::parse_name(&row.key)) {
                (None, None) if row.value == NAMES_COMPLETE => found = Some(BTreeSet::new()),
                (Some(found), Some(id)) => found.extend([id]),
                _ => return Ok(ControlFlow::Break(())),
            }
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        Ok(found)
    }
}

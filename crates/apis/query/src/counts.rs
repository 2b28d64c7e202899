//! Answers queries of only the status and the service of invocations from the counts of the leaders.
//!
//! Only invoked invocations are read, because their status depends on their attempts. A leader counts the others and
//! lists these at the same moment, so that each is returned once. Start at [`replace_scans`].

use std::sync::Arc;

use abide_partition_client::PartitionClient;
use abide_partition_client::api::InvocationStatus;
use abide_partition_client::summary::{StatusCount, SummaryFilter};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Status;
use datafusion::arrow::array::{ArrayRef, LargeStringArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::{StreamExt as _, stream};

use crate::indexes::range_of;
use crate::lookup::{Lookup, ScanPlan};

const STATUS: &str = "status";
/// A partition with fewer invocations is read. That is fast, and omits each one as soon as its retention ends.
const INVOCATIONS_MIN: u64 = 1000;
const BATCH_ROWS: u64 = 8192;

/// Rows that have the same status and service.
#[derive(Debug, Clone)]
pub(crate) struct Counted {
    status: &'static str,
    service: String,
    count: u64,
}

/// Limits the scans of whole partitions to their invoked invocations, and returns the other rows. Does nothing if the
/// query needs more of these than their status and service.
pub(crate) async fn replace_scans(
    plan: &mut ScanPlan,
    lookup: &Lookup,
    columns: &SchemaRef,
    partitions: &PartitionClient,
) -> Vec<Counted> {
    let (Some(statuses_of), Some(service)) = (lookup.status, lookup.service) else {
        return Vec::new();
    };
    let mut names = columns.fields().iter().map(|field| field.name());
    if plan.statuses != [Status::Invoked] && names.any(|name| name != STATUS && name != service) {
        return Vec::new();
    }
    let all = keys::table_start(Table::Invocation)..keys::table_end(Table::Invocation);
    let whole = plan.ranges.iter_mut().filter(|(rows, ranges)| !rows.scoped && ranges.contains(&all));
    let replaced = whole.map(|(rows, ranges)| async {
        let filter = SummaryFilter { lists_invoked: true, ..SummaryFilter::default() };
        let summary = partitions.summarize(rows.partition, filter).await.ok()?;
        let invocations: u64 = summary.counts.iter().map(|count| count.count).sum();
        let invoked = summary.invoked.filter(|_| invocations >= INVOCATIONS_MIN)?;
        *ranges = invoked.iter().map(range_of).collect();
        Some(summary.counts)
    });
    let counts = futures::future::join_all(replaced).await;
    plan.ranges.retain(|_, ranges| !ranges.is_empty());
    let counted = |count: StatusCount| {
        // The two tables differ in this name only.
        let status = match count.status {
            InvocationStatus::Running | InvocationStatus::Ready | InvocationStatus::BackingOff => {
                return None;
            }
            InvocationStatus::Pending if statuses_of("pending").is_empty() => "inboxed",
            status => status.name(),
        };
        let stored = statuses_of(status).first()?;
        let is_wanted = (plan.statuses.is_empty() || plan.statuses.contains(stored))
            && (plan.services.is_empty() || plan.services.contains(&count.service));
        is_wanted.then_some(Counted { status, service: count.service, count: count.count })
    };
    let counts = counts.into_iter().flatten().flatten();
    counts.filter_map(counted).collect()
}

/// Distributes counted rows over at most `streams` streams.
pub(crate) fn streams(
    counted: &[Counted],
    schema: &SchemaRef,
    streams: usize,
) -> impl Iterator<Item = Arc<dyn PartitionStream>> {
    let chunks = counted.chunks(counted.len().div_ceil(streams).max(1));
    chunks.map(|counted| {
        let schema = schema.clone();
        let counted = counted.to_vec();
        Arc::new(CountedRows { schema, counted }) as Arc<dyn PartitionStream>
    })
}

#[derive(Debug)]
struct CountedRows {
    schema: SchemaRef,
    counted: Vec<Counted>,
}

impl Counted {
    /// Slices of one batch, so that a row costs almost nothing.
    fn batches(self, schema: &SchemaRef) -> impl Iterator<Item = Result<RecordBatch>> + use<> {
        let rows = self.count.min(BATCH_ROWS) as usize;
        let columns: Vec<_> = schema
            .fields()
            .iter()
            .map(|field| match field.name().as_str() {
                STATUS => LargeStringArray::new_repeated(self.status, rows),
                _ => LargeStringArray::new_repeated(&self.service, rows),
            })
            .collect();
        let schema = schema.clone();
        (0..self.count.div_ceil(BATCH_ROWS)).map(move |index| {
            let rows = (self.count - index * BATCH_ROWS).min(BATCH_ROWS) as usize;
            let slices = columns.iter().map(|column| Arc::new(column.slice(0, rows)) as ArrayRef);
            let options = RecordBatchOptions::new().with_row_count(Some(rows));
            let batch = RecordBatch::try_new_with_options(schema.clone(), slices.collect(), &options);
            Ok(batch?)
        })
    }
}

impl PartitionStream for CountedRows {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let schema = self.schema.clone();
        let counted = stream::iter(self.counted.clone());
        let batches = counted.flat_map(move |counted| stream::iter(counted.batches(&schema)));
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches))
    }
}

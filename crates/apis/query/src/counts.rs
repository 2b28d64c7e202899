//! Answers queries of only the status and the service of invocations from the counts of the leaders.
//!
//! Only invoked invocations are read, because their status depends on their attempts. A leader counts the others and
//! lists these at the same moment, so that each is returned once. Start at [`replace_scans`].

use std::sync::Arc;

use abide_partition_client::PartitionClient;
use abide_partition_client::api::InvocationStatus;
use abide_partition_client::summary::{StatusCount, SummaryFilter};
use abide_state_machine::proto::Status;
use datafusion::arrow::array::{ArrayRef, LargeStringArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::common::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::{StreamExt as _, stream};

use crate::indexes::range_of;
use crate::lookup::{Lookup, ScanPlan};
use crate::row_expr::RowExpr;

const STATUS: &str = "status";
/// A partition with fewer invocations is read, which is as fast.
const INVOCATIONS_MIN: u64 = 1000;
/// The same while invocations expire, because a leader counts them until it deletes them a few seconds later. A scan of
/// larger partitions takes as long as that, so its result would be no more current.
const EXPIRING_INVOCATIONS_MIN: u64 = 200_000;
const BATCH_ROWS: u64 = 8192;

/// Rows that have the same status and service.
#[derive(Debug, Clone)]
pub(crate) struct Counted {
    status: &'static str,
    service: String,
    count: u64,
}

/// Limits the scans of whole partitions to their invoked invocations, and returns the other rows. Does nothing if the
/// query needs other `columns` of these than their status and service.
pub(crate) async fn replace_scans<'a>(
    plan: &mut ScanPlan,
    lookup: &Lookup,
    mut columns: impl Iterator<Item = &'a str>,
    partitions: &PartitionClient,
) -> Vec<Counted> {
    let Some(statuses_of) = lookup.status else {
        return Vec::new();
    };
    if plan.statuses != [Status::Invoked] && columns.any(|name| name != STATUS && Some(name) != lookup.service) {
        return Vec::new();
    }
    let has_completed = plan.statuses.is_empty() || plan.statuses.contains(&Status::Completed);
    let whole = plan.ranges.iter_mut().filter(|(rows, ranges)| rows.is_whole(ranges));
    let replaced = whole.map(|(rows, ranges)| async move {
        let filter = SummaryFilter { lists_invoked: true, ..SummaryFilter::default() };
        let summary = partitions.summarize(rows.partition, filter).await.ok()?;
        let invocations: u64 = summary.counts.iter().map(|count| count.count).sum();
        let least = if has_completed && summary.is_expiring { EXPIRING_INVOCATIONS_MIN } else { INVOCATIONS_MIN };
        let invoked = summary.invoked.filter(|_| invocations >= least)?;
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

/// Removes the rows for which a condition does not hold.
pub(crate) fn filter(mut counted: Vec<Counted>, conditions: &[RowExpr]) -> Result<Vec<Counted>> {
    for condition in conditions {
        // Without rows, the condition can be about any column.
        if counted.is_empty() {
            break;
        }
        let column = |field: &FieldRef| {
            let texts = counted.iter().map(|counted| counted.text_of(field));
            Arc::new(LargeStringArray::from_iter_values(texts)) as ArrayRef
        };
        let columns = condition.schema().fields().iter().map(column).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(counted.len()));
        let batch = RecordBatch::try_new_with_options(condition.schema().clone(), columns, &options)?;
        condition.retain(&batch, &mut counted)?;
    }
    Ok(counted)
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
    fn text_of(&self, column: &FieldRef) -> &str {
        if column.name() == STATUS { self.status } else { &self.service }
    }

    /// Slices of one batch, so that a row costs almost nothing.
    fn batches(self, schema: &SchemaRef) -> impl Iterator<Item = Result<RecordBatch>> + use<> {
        let rows = self.count.min(BATCH_ROWS) as usize;
        let column = |field: &FieldRef| LargeStringArray::new_repeated(self.text_of(field), rows);
        let columns: Vec<_> = schema.fields().iter().map(column).collect();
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

//! Reads pages from the leaders, and turns the rows that a query needs into batches. Start at [`Reader::next`].

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::fmt;
use std::sync::Arc;

use abide_access::Visible;
use abide_partition_client::scan::{ScanPage, ScanRow};
use abide_schema::Schema;
use abide_types::InvocationId;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::future::try_join_all;
use futures::stream;

use crate::column::{Column, batch};
use crate::first::{Best, Threshold};
use crate::guard::{Gate, Guard};
use crate::lookup::Lookup;
use crate::ranked::{RankedScan, Rounds};
use crate::requests::Requests;
use crate::row_expr::RowExpr;
use crate::source::Sources;

/// Maximum number of rows per batch.
pub(crate) const BATCH_ROWS: usize = 1024;
/// Maximum number of rows per page. Each page costs several switches between threads.
pub(crate) const PAGE_ROWS: usize = 4096;
/// Approximate maximum size of a page.
pub(crate) const PAGE_BYTES: usize = 1 << 20;
/// The number of pages that a ranked scan reads at a time, because it is the only stream of its table.
const RANKED_PAGES: usize = 4;

/// Converts stored rows to rows of a table.
pub(crate) type ReadRows<R> = fn(ScanPage, &Arc<Schema>) -> Result<Vec<R>, String>;

/// The definition of a table whose rows are stored in partitions.
pub(crate) struct Definition<R: 'static> {
    pub(crate) lookup: Lookup,
    pub(crate) columns: Vec<Column<R>>,
    pub(crate) read: ReadRows<R>,
    pub(crate) guard: Guard<R>,
    pub(crate) is_view: bool,
    /// Set if the table has a row for each invocation, with the times by which leaders [rank](crate::ranked) them.
    pub(crate) ranked_id: Option<fn(&R) -> InvocationId>,
}

/// Which rows and columns of a table a query needs.
pub(crate) struct Selection {
    pub(crate) schema: SchemaRef,
    pub(crate) projection: Vec<usize>,
    pub(crate) conditions: Vec<RowExpr>,
    pub(crate) threshold: Option<Threshold>,
    pub(crate) limit: Option<usize>,
    pub(crate) visible: Arc<Visible>,
}

impl Selection {
    /// The columns that are returned or tested. Those of the order are among the returned ones.
    pub(crate) fn used_columns(&self) -> impl Iterator<Item = usize> {
        let tested = self.conditions.iter().flat_map(RowExpr::columns);
        BTreeSet::from_iter(self.projection.iter().chain(tested).copied()).into_iter()
    }
}

/// What one stream reads.
pub(crate) enum Work {
    /// These requests, one after the other.
    Requests(Requests),
    Ranked(RankedScan),
}

/// One stream of a scan.
pub(crate) struct PartitionScan<R: 'static> {
    pub(crate) definition: Arc<Definition<R>>,
    pub(crate) sources: Sources,
    pub(crate) selection: Arc<Selection>,
    pub(crate) work: Work,
}

impl<R> fmt::Debug for PartitionScan<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.work {
            Work::Requests(requests) => write!(f, "{} partitions", requests.len()),
            Work::Ranked(_) => f.write_str("ranked"),
        }
    }
}

impl<R: Send + Sync + 'static> PartitionStream for PartitionScan<R> {
    fn schema(&self) -> &SchemaRef {
        &self.selection.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let (requests, rounds) = match &self.work {
            Work::Requests(requests) => (requests.clone(), None),
            Work::Ranked(ranked) => (Requests::new(), Some(ranked.begin(&self.sources.partitions))),
        };
        let reader = Reader {
            definition: self.definition.clone(),
            selection: self.selection.clone(),
            registry: self.sources.schema(),
            sources: self.sources.clone(),
            gate: Gate::new(self.selection.visible.clone()),
            requests,
            pages: VecDeque::new(),
            rounds,
            returned: HashSet::new(),
            best: Best::default(),
            rows_left: self.selection.limit.unwrap_or(usize::MAX),
            memory: MemoryConsumer::new("page").register(context.memory_pool()),
        };
        let batches = stream::try_unfold(reader, |mut reader| async move {
            let batch = reader.next().await?;
            Ok(batch.map(|batch| (batch, reader)))
        });
        Box::pin(RecordBatchStreamAdapter::new(self.selection.schema.clone(), batches))
    }
}

struct Reader<R: 'static> {
    definition: Arc<Definition<R>>,
    selection: Arc<Selection>,
    registry: Arc<Schema>,
    sources: Sources,
    gate: Gate,
    requests: Requests,
    /// The pages that were read, without the rows that have been selected from.
    pages: VecDeque<Unselected>,
    /// For a ranked scan: the source of further requests.
    rounds: Option<Rounds>,
    /// For a ranked scan, which can read an invocation more than once: those that it has returned.
    returned: HashSet<InvocationId>,
    best: Best,
    rows_left: usize,
    /// The memory of the last page or batch.
    memory: MemoryReservation,
}

/// The rest of a page.
struct Unselected {
    rows: std::vec::IntoIter<ScanRow>,
    /// The size of the whole page, which each of its rows keeps in memory.
    bytes: usize,
}

impl<R> Reader<R> {
    /// Returns the next rows. Those of small pages share a batch, because each batch has a fixed cost.
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        let mut rows = Vec::new();
        let mut page_bytes = 0;
        while rows.len() < BATCH_ROWS / 2 && page_bytes < PAGE_BYTES && self.rows_left > 0 {
            let Some(page) = self.pages.front_mut() else {
                if !self.has_requests().await? {
                    break;
                }
                self.read_pages().await?;
                continue;
            };
            let bytes = page.bytes;
            let part = ScanPage { rows: page.rows.by_ref().take(BATCH_ROWS - rows.len()).collect(), next: None };
            self.pages.pop_front_if(|page| page.rows.len() == 0);
            let mut selected = self.select(part).await?;
            page_bytes += if selected.is_empty() { 0 } else { bytes };
            if rows.is_empty() { rows = selected } else { rows.append(&mut selected) }
        }
        if rows.is_empty() {
            return Ok(None);
        }
        let batch = batch(&self.selection.schema, &self.definition.columns, &self.selection.projection, &rows)?;
        self.reserve(batch.get_array_memory_size())?;
        Ok(Some(batch))
    }

    /// Whether anything remains to be read. Begins the next rounds of a ranked scan as needed.
    async fn has_requests(&mut self) -> Result<bool> {
        while self.requests.is_empty()
            && let Some((rounds, threshold)) = self.rounds.as_mut().zip(self.selection.threshold.as_ref())
        {
            match rounds.next(threshold, &self.best).await? {
                Some(requests) => self.requests = requests,
                None => break,
            }
        }
        Ok(!self.requests.is_empty())
    }

    async fn read_pages(&mut self) -> Result<()> {
        let count = if self.rounds.is_some() { RANKED_PAGES } else { 1 };
        let mut requests: Vec<_> = self.requests.drain(..count.min(self.requests.len())).collect();
        // Conditions can remove any number of rows.
        if self.selection.conditions.is_empty() {
            requests.iter_mut().for_each(|(_, request)| request.rows_max = request.rows_max.min(self.rows_left));
        }
        let partitions = &self.sources.partitions;
        let pages = requests.iter().map(|(partition, request)| partitions.scan(*partition, request.clone()));
        let pages = try_join_all(pages).await.map_err(|error| DataFusionError::External(Box::new(error)))?;
        for ((partition, mut request), page) in requests.into_iter().zip(pages) {
            if let Some(next) = &page.next {
                request.continue_at(next);
                self.requests.push_front((partition, request));
            }
            let bytes = page.rows.iter().map(|row| row.key.len() + row.value.len()).sum();
            self.pages.push_back(Unselected { rows: page.rows.into_iter(), bytes });
        }
        Ok(())
    }

    /// The rows of a page that the query needs. No expression sees a row that the client may not read.
    async fn select(&mut self, page: ScanPage) -> Result<Vec<R>> {
        if page.rows.is_empty() {
            return Ok(Vec::new());
        }
        self.reserve_for(&page)?;
        let Definition { columns, read, guard, ranked_id, .. } = &*self.definition;
        let mut rows = read(page, &self.registry).map_err(|error| DataFusionError::External(error.into()))?;
        self.gate.retain(guard, &mut rows, &self.sources.partitions).await?;
        let id_of = ranked_id.filter(|_| self.rounds.is_some());
        if let Some(id_of) = id_of {
            rows.retain(|row| !self.returned.contains(&id_of(row)));
        }
        for condition in &self.selection.conditions {
            condition.retain(&condition.input(columns, &rows)?, &mut rows)?;
        }
        if let Some(threshold) = &self.selection.threshold {
            threshold.retain(columns, &mut rows, &mut self.best)?;
        }
        if let Some(id_of) = id_of {
            self.returned.extend(rows.iter().map(id_of));
        }
        rows.truncate(self.rows_left);
        self.rows_left -= rows.len();
        Ok(rows)
    }

    /// Fails if the largest row of a page would exceed the memory of queries, before its cells are made.
    fn reserve_for(&mut self, page: &ScanPage) -> Result<()> {
        let columns = self.selection.used_columns().map(|index| &self.definition.columns[index]);
        let copies: usize = columns.map(|column| column.value_copies).sum();
        let largest = page.rows.iter().map(|row| row.value.len()).max();
        self.reserve(copies * largest.unwrap_or(0))
    }

    fn reserve(&mut self, bytes: usize) -> Result<()> {
        self.memory.try_resize(bytes + self.returned.capacity() * size_of::<InvocationId>())
    }
}

//! Plans the scans of tables whose rows are stored in partitions. Start at [`PartitionTable::new`].
//!
//! The filters of a query choose [what is read](crate::lookup), and the [reader](crate::reader) applies them itself. It
//! thus makes the cells of other columns only for the rows that remain.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use abide_partition_client::scan::ScanRequest;
use abide_state_machine::keys::Table;
use async_trait::async_trait;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};

use crate::column::schema_of;
use crate::filters::value_bytes_max;
use crate::first::{First, Threshold};
use crate::lookup::{KeyShape, Lookup, ScanPlan};
use crate::ranked::RankedScan;
use crate::reader::{Definition, PAGE_BYTES, PAGE_ROWS, PartitionScan, Selection, Work};
use crate::requests::{Requests, requests_for};
use crate::row_expr::RowExpr;
use crate::source::Sources;
use crate::{counts, guard, indexes};

/// Tables by name.
pub(crate) type Tables = BTreeMap<&'static str, Arc<dyn TableProvider>>;

/// The error of a table that contains a malformed row.
pub(crate) fn malformed(what: &str) -> String {
    format!("cannot decode a stored {what}")
}

/// A table whose rows are stored in partitions.
#[derive(Clone)]
pub(crate) struct PartitionTable {
    schema: SchemaRef,
    lookup: Lookup,
    table_type: TableType,
    rows: Arc<dyn PlanScan>,
    /// Set if the query needs only the first rows of an order.
    first: Option<First>,
}

impl PartitionTable {
    pub(crate) fn new<R: Send + Sync + 'static>(definition: Definition<R>, sources: Sources) -> Self {
        Self {
            schema: schema_of(&definition.columns),
            lookup: definition.lookup,
            table_type: if definition.is_view { TableType::View } else { TableType::Base },
            rows: Arc::new(Rows { definition: Arc::new(definition), sources }),
            first: None,
        }
    }

    /// The same table, whose scan can leave out rows that are not among the `first`.
    pub(crate) fn limited_to(&self, first: First) -> Self {
        Self { first: Some(first), ..self.clone() }
    }

    /// The stored table, if its keys begin with the invocation whose ID is in this `column`.
    pub(crate) fn stored_by_id(&self, column: &str) -> Option<Table> {
        matches!(self.lookup.shape, KeyShape::Id { id, .. } if id == column).then_some(self.lookup.table)
    }
}

impl fmt::Debug for PartitionTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartitionTable({:?})", self.lookup.table)
    }
}

#[async_trait]
impl TableProvider for PartitionTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        self.table_type
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Exact; filters.len()])
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let projection = projection.map_or_else(|| (0..self.schema.fields().len()).collect(), Vec::from);
        let schema = Arc::new(self.schema.project(&projection)?);
        let conditions = filters.iter().map(|filter| RowExpr::plan(filter.clone(), &self.schema, state));
        let threshold = self.first.as_ref().map(|first| Threshold::plan(first, &self.schema, state));
        let selection = Selection {
            schema: schema.clone(),
            projection,
            conditions: conditions.collect::<Result<_>>()?,
            threshold: threshold.transpose()?.flatten(),
            limit,
            visible: guard::visible()?,
        };
        // Each stream would read as many rows as the limit.
        let is_one_page = filters.is_empty() && limit.is_some_and(|limit| limit <= PAGE_ROWS);
        let streams = if is_one_page { 1 } else { state.config().target_partitions().max(1) };
        let streams = self.rows.streams(selection, filters, streams).await?;
        Ok(Arc::new(StreamingTableExec::try_new(schema, streams, None, [], false, limit)?))
    }
}

/// Hides the type of a table's rows.
#[async_trait]
trait PlanScan: Send + Sync {
    /// Plans about this many `streams`, which together return the selection.
    async fn streams(
        &self,
        selection: Selection,
        filters: &[Expr],
        streams: usize,
    ) -> Result<Vec<Arc<dyn PartitionStream>>>;
}

struct Rows<R: 'static> {
    definition: Arc<Definition<R>>,
    sources: Sources,
}

#[async_trait]
impl<R: Send + Sync + 'static> PlanScan for Rows<R> {
    async fn streams(
        &self,
        selection: Selection,
        filters: &[Expr],
        streams: usize,
    ) -> Result<Vec<Arc<dyn PartitionStream>>> {
        let Definition { lookup, columns, guard, .. } = &*self.definition;
        let partitions = &self.sources.partitions;
        guard.check(&selection.visible)?;
        let filters = &[filters, &indexes::parts_of_targets(filters)].concat();
        let mut plan = lookup.plan(filters, partitions.partition_count())?;
        lookup.narrow(&mut plan, &selection.visible);
        if lookup.table == Table::Invocation {
            indexes::narrow_to_keys(&mut plan, filters, partitions).await?;
        }
        let used: Vec<_> = selection.used_columns().map(|index| &columns[index]).collect();
        let mut counted = Vec::new();
        if selection.visible.needs_everything().is_ok() {
            counted = counts::replace_scans(&mut plan, lookup, used.iter().map(|column| column.name), partitions).await;
        }
        let counted = counts::filter(counted, &selection.conditions)?;
        let counted: Vec<_> = counts::streams(&counted, &selection.schema, streams).collect();

        let shows_values = used.iter().any(|column| column.value_copies > 0);
        let template = ScanRequest {
            ranges: Vec::new(),
            attempts: used.iter().any(|column| column.live),
            value_bytes_max: if shows_values { value_bytes_max(filters) } else { Some(0) },
            services: plan.services.clone(),
            statuses: plan.statuses.clone(),
            only_failures: plan.only_failures,
            scoped: false,
            rows_max: PAGE_ROWS,
            bytes_max: PAGE_BYTES,
        };
        let is_ranked = self.definition.ranked_id.is_some() && plan.has_all_invocations(partitions.partition_count());
        let threshold = selection.threshold.as_ref().filter(|_| is_ranked);
        let work = match threshold.and_then(|threshold| RankedScan::plan(threshold.first(), filters, &template)) {
            Some(ranked) => vec![Work::Ranked(ranked)],
            None => split_requests(&plan, &template, streams).into_iter().map(Work::Requests).collect(),
        };
        let selection = Arc::new(selection);
        let stream = |work| {
            let definition = self.definition.clone();
            Arc::new(PartitionScan { definition, sources: self.sources.clone(), selection: selection.clone(), work })
                as _
        };
        Ok(work.into_iter().map(stream).chain(counted).collect())
    }
}

/// Distributes the requests over at most `streams` streams. Returns at least one stream.
fn split_requests(plan: &ScanPlan, template: &ScanRequest, streams: usize) -> Vec<Requests> {
    let requests = plan.ranges.iter().flat_map(|(rows, ranges)| {
        let template = ScanRequest { scoped: rows.scoped, ..template.clone() };
        requests_for(rows.partition, ranges, &template)
    });
    let streams = streams.min(plan.ranges.len()).max(1);
    let mut split = vec![Requests::new(); streams];
    for (index, request) in requests.enumerate() {
        split[index % streams].push_back(request);
    }
    split
}

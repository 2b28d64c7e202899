//! Derives from the filters of a query which partitions and key ranges to scan.
//!
//! The result is a superset: the filters are also applied to the returned rows. Start at
//! [`Lookup::plan`].

mod statuses;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use abide_access::Visible;
use abide_state_machine::STATUSES;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Status;
use abide_types::{InvocationId, PartitionId, PartitionKey, QueueId, partition_of};
use bytes::Bytes;
use datafusion::common::{Result, plan_datafusion_err};
use datafusion::logical_expr::Expr;

use crate::filters::{is_null, number, texts_of, values_of};

/// The prefix of a table's keys, and the columns that determine it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyShape {
    /// The id of an invocation. It starts with the partition key, which an object key, a queue or a
    /// scope determines as well.
    Id {
        /// The column of the id.
        id: &'static str,
        /// The column of the object's key, if there is one.
        object_key: Option<&'static str>,
        /// The column of the queue, if there is one. Only invocations with a scope have a queue.
        queue: Option<&'static str>,
    },
    /// The key of an object, followed by its scope, if any, and its service.
    Object,
}

/// The columns of one table that limit what is scanned.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lookup {
    pub(crate) table: Table,
    pub(crate) shape: KeyShape,
    /// The column of the service's name.
    pub(crate) service: Option<&'static str>,
    /// Maps a value of the column `status` to stored states.
    pub(crate) status: Option<fn(&str) -> &'static [Status]>,
    pub(crate) subset: Subset,
}

/// The stored rows that a table can contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subset {
    All,
    /// Invocations with a scope.
    Scoped,
    /// Invocations in the state `Invoked`.
    Invoked,
}

/// A subset of the rows of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartitionRows {
    pub(crate) partition: PartitionId,
    /// Only invocations with a scope.
    pub(crate) scoped: bool,
}

/// What to scan.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ScanPlan {
    /// Disjoint key ranges in each partition.
    pub(crate) ranges: BTreeMap<PartitionRows, Vec<Range<Bytes>>>,
    pub(crate) services: Vec<String>,
    pub(crate) statuses: Vec<Status>,
    /// Whether only invocations that have completed with a failure match.
    pub(crate) only_failures: bool,
}

impl ScanPlan {
    /// Whether it reads all invocations of each of the `partitions`.
    pub(crate) fn has_all_invocations(&self, partitions: u16) -> bool {
        let whole = self.ranges.iter().filter(|(rows, ranges)| rows.is_whole(ranges));
        whole.count() == usize::from(partitions)
    }
}

impl PartitionRows {
    /// Whether these `ranges` have all invocations of the partition.
    pub(crate) fn is_whole(self, ranges: &[Range<Bytes>]) -> bool {
        !self.scoped && ranges.contains(&(keys::table_start(Table::Invocation)..keys::table_end(Table::Invocation)))
    }

    fn all_of(partition: PartitionId) -> Self {
        let scoped = false;
        Self { partition, scoped }
    }

    fn scoped(self) -> Self {
        Self { scoped: true, ..self }
    }
}

impl Lookup {
    /// Derives the scan from `filters`, all of which must hold.
    pub(crate) fn plan(&self, filters: &[Expr], partitions: u16) -> Result<ScanPlan> {
        let services = self.service.and_then(|column| texts_of(filters, column));
        let may_have_scope = !is_null(filters, "scope");
        let filters = Filters {
            all: filters,
            partitions: PartitionFilter {
                partitions,
                keys: values_of(filters, "partition_key").map(|values| values.iter().filter_map(number).collect()),
            },
            services,
            may_have_scope,
        };
        let mut plan = match self.shape {
            KeyShape::Id { id, object_key, queue } => self.plan_by_id(&filters, id, object_key, queue)?,
            KeyShape::Object => self.plan_by_object(&filters),
        };
        if self.subset == Subset::Scoped {
            let ranges = std::mem::take(&mut plan.ranges).into_iter();
            plan.ranges = ranges.map(|(rows, ranges)| (rows.scoped(), ranges)).collect();
        }
        let possible: &[Status] = if self.subset == Subset::Invoked { &[Status::Invoked] } else { &STATUSES };
        if let Some(status_of) = self.status
            && let Some(statuses) = statuses::matching(filters.all, possible, status_of)
        {
            if statuses.is_empty() {
                plan.ranges.clear();
            }
            plan.statuses = statuses;
            plan.only_failures = statuses::has_only_failures(filters.all);
        }
        if let Some(services) = filters.services {
            if services.is_empty() {
                plan.ranges.clear();
            }
            plan.services = services.into_iter().collect();
        }
        Ok(plan)
    }

    /// Limits the scan to the services whose rows the client may read, if the filters do not limit it.
    pub(crate) fn narrow(&self, plan: &mut ScanPlan, visible: &Visible) {
        if self.service.is_some()
            && plan.services.is_empty()
            && let Some(services) = visible.services()
        {
            plan.services = services.into_iter().map(str::to_owned).collect();
            if plan.services.is_empty() {
                plan.ranges.clear();
            }
        }
    }

    /// Plans a scan of a table with [`KeyShape::Id`]. Uses the most selective column that is
    /// filtered.
    fn plan_by_id(
        &self,
        filters: &Filters<'_>,
        id: &str,
        object_key: Option<&str>,
        queue: Option<&str>,
    ) -> Result<ScanPlan> {
        let partitions = &filters.partitions;
        if let Some(ids) = filters.texts(id) {
            return self.of_ids(partitions, &ids);
        }
        let plan = if let Some(queues) = queue.and_then(|column| filters.texts(column)) {
            let queues = queues.iter().filter_map(|queue| queue.parse().ok());
            self.of_keys(partitions, queues.map(|queue: QueueId| queue.partition_key))
        } else if let Some(scopes) = filters.texts("scope") {
            let keys = scopes.iter().map(|name| PartitionKey::of_scope(name));
            self.of_keys(partitions, keys)
        } else if let Some(objects) = object_key.and_then(|column| filters.texts(column)) {
            let keys = objects.iter().map(|key| PartitionKey::of_key(key));
            if filters.may_have_scope {
                self.of_keys_and_scopes(partitions, keys.collect())
            } else {
                self.of_keys(partitions, keys)
            }
        } else if let Some(keys) = &partitions.keys {
            self.of_keys(partitions, keys.iter().copied().map(PartitionKey))
        } else {
            self.all_rows(partitions.all())
        };
        Ok(plan)
    }

    /// Plans a scan of a table with [`KeyShape::Object`].
    fn plan_by_object(&self, filters: &Filters<'_>) -> ScanPlan {
        let partitions = &filters.partitions;
        let mut prefixes = KeyPrefixes::default();
        match (filters.texts("scope"), filters.texts("service_key")) {
            (Some(scopes), Some(objects)) => {
                for scope in &scopes {
                    for object in &objects {
                        let prefix = keys::objects_of(self.table, object);
                        prefixes.add(partitions, PartitionKey::of_scope(scope), prefix);
                    }
                }
            }
            (Some(scopes), None) => {
                let keys = scopes.iter().map(|scope| PartitionKey::of_scope(scope));
                let keys = keys.filter(|key| partitions.allows(*key));
                return self.all_rows(keys.map(|key| partitions.partition(key)).collect());
            }
            // The object can exist in any scope, and therefore in any partition.
            (None, Some(objects)) if filters.may_have_scope => {
                for partition in partitions.all() {
                    for object in &objects {
                        prefixes.put(partition, keys::objects_of(self.table, object));
                    }
                }
            }
            (None, Some(objects)) => {
                for object in &objects {
                    let key = PartitionKey::of_key(object);
                    let Some(services) = &filters.services else {
                        prefixes.add(partitions, key, keys::objects_of(self.table, object));
                        continue;
                    };
                    for service in services {
                        let prefix = keys::object_of(self.table, service, object);
                        prefixes.add(partitions, key, prefix);
                    }
                }
            }
            (None, None) => return self.all_rows(partitions.all()),
        }
        prefixes.plan()
    }

    fn of_ids(&self, partitions: &PartitionFilter, ids: &BTreeSet<String>) -> Result<ScanPlan> {
        let mut prefixes = KeyPrefixes::default();
        for id in ids {
            let id: InvocationId = id.parse().map_err(|_| plan_datafusion_err!("invalid invocation ID '{id}'"))?;
            prefixes.add(partitions, id.partition_key(), keys::rows_of(self.table, &id));
        }
        Ok(prefixes.plan())
    }

    fn of_keys(&self, partitions: &PartitionFilter, of: impl Iterator<Item = PartitionKey>) -> ScanPlan {
        let mut prefixes = KeyPrefixes::default();
        for key in of {
            prefixes.add(partitions, key, keys::ids_of(self.table, key));
        }
        prefixes.plan()
    }

    /// Rows of these partition keys, and all rows with a scope, because their partition keys do not
    /// depend on the object's key.
    fn of_keys_and_scopes(&self, partitions: &PartitionFilter, of: BTreeSet<PartitionKey>) -> ScanPlan {
        let mut plan = self.of_keys(partitions, of.into_iter());
        let end = keys::table_end(self.table);
        for partition in partitions.all() {
            let rows = PartitionRows::all_of(partition);
            let mut from = keys::table_start(self.table);
            let mut between = Vec::new();
            for range in plan.ranges.get(&rows).into_iter().flatten() {
                between.push(from..range.start.clone());
                from = range.end.clone();
            }
            between.push(from..end.clone());
            plan.ranges.insert(rows.scoped(), between);
        }
        plan
    }

    fn all_rows(&self, partitions: BTreeSet<PartitionId>) -> ScanPlan {
        let all = keys::table_start(self.table)..keys::table_end(self.table);
        let ranges = |partition| (PartitionRows::all_of(partition), vec![all.clone()]);
        ScanPlan { ranges: partitions.into_iter().map(ranges).collect(), ..ScanPlan::default() }
    }
}

/// The filters of a query, and what follows from them.
struct Filters<'a> {
    all: &'a [Expr],
    partitions: PartitionFilter,
    /// The services that match; `None` if all do.
    services: Option<BTreeSet<String>>,
    /// Whether matching objects can have a scope.
    may_have_scope: bool,
}

impl Filters<'_> {
    /// The texts that `column` can have; `None` if the filters do not limit it.
    fn texts(&self, column: &str) -> Option<BTreeSet<String>> {
        texts_of(self.all, column)
    }
}

/// The partitions, and the partition keys that the filters allow.
struct PartitionFilter {
    partitions: u16,
    keys: Option<BTreeSet<u64>>,
}

impl PartitionFilter {
    fn partition(&self, key: PartitionKey) -> PartitionId {
        partition_of(key, self.partitions)
    }

    fn allows(&self, key: PartitionKey) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.contains(&key.0))
    }

    /// The partitions that can have matching rows.
    fn all(&self) -> BTreeSet<PartitionId> {
        match &self.keys {
            Some(keys) => keys.iter().copied().map(|key| self.partition(PartitionKey(key))).collect(),
            None => (0..self.partitions).map(PartitionId).collect(),
        }
    }
}

/// Distinct key prefixes by partition.
#[derive(Default)]
struct KeyPrefixes(BTreeMap<PartitionId, BTreeSet<Bytes>>);

impl KeyPrefixes {
    fn add(&mut self, partitions: &PartitionFilter, key: PartitionKey, prefix: Bytes) {
        if partitions.allows(key) {
            self.put(partitions.partition(key), prefix);
        }
    }

    fn put(&mut self, partition: PartitionId, prefix: Bytes) {
        self.0.entry(partition).or_default().insert(prefix);
    }

    fn plan(self) -> ScanPlan {
        let range = |prefix: Bytes| {
            let end = keys::prefix_end(&prefix);
            prefix..end
        };
        let ranges = |(partition, prefixes): (PartitionId, BTreeSet<Bytes>)| {
            (PartitionRows::all_of(partition), prefixes.into_iter().map(range).collect())
        };
        ScanPlan { ranges: self.0.into_iter().map(ranges).collect(), ..ScanPlan::default() }
    }
}

//! Compactions that operators start. Each database runs at most one at a time.
//!
//! Start at [`answer`]. [`Compactions`] remembers the last run of each database until the node stops.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use abide_log_server::LogServer;
use abide_metadata::MetadataServer;
use abide_node_status::state::NodeState;
use abide_partition_store::{PartitionStores, Unerased};
use abide_rpc::proto::cluster::{Compact, CompactState, DatabaseState};
use abide_types::PartitionId;

/// How long a compaction of the partitions waits for their latest deletions, and for older queries.
const PATIENCE: Duration = Duration::from_secs(30);

/// The progress of the selected databases. Starts their compactions first if the request says so.
pub(crate) fn answer(compactions: &Arc<Compactions>, state: &NodeState, request: &Compact) -> CompactState {
    let selected =
        |name: &str| request.databases.is_empty() || request.databases.iter().any(|database| database == name);
    let databases = databases(state).into_iter();
    let databases = databases.filter(|database| selected(database.name()));
    let states = databases.map(|database| {
        if request.start {
            compactions.start(state, &database);
        }
        compactions.progress(&database)
    });
    CompactState { databases: states.collect() }
}

/// The last compaction of each database, by the database's name.
#[derive(Default)]
pub(crate) struct Compactions(Mutex<BTreeMap<&'static str, Run>>);

struct Run {
    started: Instant,
    bytes_before: u64,
    /// `None` while the compaction runs.
    end: Option<RunEnd>,
}

struct RunEnd {
    took: Duration,
    /// Why deleted data remains; empty if the compaction was complete.
    problem: String,
}

impl Compactions {
    /// Does nothing if a compaction of this database is running.
    fn start(self: &Arc<Self>, state: &NodeState, database: &Database) {
        let name = database.name();
        if !self.begin(name, database.bytes()) {
            return;
        }
        let log_server = state.member.get().and_then(|member| member.log_server.clone());
        let room = move || log_server.as_ref().map_or(u64::MAX, |server| server.room_for_deletions());
        if let Err(problem) = self.spawn(database.clone(), room) {
            self.end(name, problem);
        }
    }

    /// `room` returns the disk space that the compaction may use. That includes the reserve of a full disk.
    fn spawn(self: &Arc<Self>, database: Database, room: impl Fn() -> u64 + Send + 'static) -> Result<(), String> {
        let name = database.name();
        let compactions = Arc::clone(self);
        let work = move || match database.compact(&room) {
            Ok(()) => {
                compactions.end(name, String::new());
                tracing::info!(database = name, bytes = database.bytes(), "compacted");
            }
            Err(problem) => compactions.end(name, problem),
        };
        // A plain thread, because a stopping node waits for blocking tasks of the runtime. RocksDB's files are
        // consistent at every moment.
        let thread = std::thread::Builder::new().name("compaction".to_owned());
        thread.spawn(work).map_err(|error| error.to_string())?;
        tracing::info!(database = name, "compaction started by an operator");
        Ok(())
    }

    fn progress(&self, database: &Database) -> DatabaseState {
        let bytes = database.bytes();
        let runs = self.lock();
        let mut state =
            DatabaseState { name: database.name().to_owned(), bytes_before: bytes, bytes, ..DatabaseState::default() };
        if let Some(run) = runs.get(database.name()) {
            let took = match &run.end {
                Some(end) => end.took,
                None => run.started.elapsed(),
            };
            state.bytes_before = run.bytes_before;
            state.running = run.end.is_none();
            state.took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
            state.problem = run.end.as_ref().map_or_else(String::new, |end| end.problem.clone());
        }
        state
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Run>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `false` if a compaction of this database is running.
    fn begin(&self, database: &'static str, bytes_before: u64) -> bool {
        let mut runs = self.lock();
        if runs.get(database).is_some_and(|run| run.end.is_none()) {
            return false;
        }
        let run = Run { started: Instant::now(), bytes_before, end: None };
        runs.insert(database, run);
        true
    }

    fn end(&self, database: &'static str, problem: String) {
        if let Some(run) = self.lock().get_mut(database) {
            let took = run.started.elapsed();
            run.end = Some(RunEnd { took, problem });
        }
    }
}

fn databases(state: &NodeState) -> Vec<Database> {
    let member = state.member.get();
    let stores = member.and_then(|member| member.stores.as_ref()?.upgrade());
    let log = member.and_then(|member| member.log_server.clone());
    let found =
        [stores.map(Database::Partitions), log.map(Database::Log), state.server.get().cloned().map(Database::Metadata)];
    found.into_iter().flatten().collect()
}

#[derive(Clone)]
enum Database {
    Partitions(Arc<PartitionStores>),
    Log(Arc<LogServer>),
    Metadata(MetadataServer),
}

impl Database {
    fn name(&self) -> &'static str {
        match self {
            Self::Partitions(_) => "partitions",
            Self::Log(_) => "log",
            Self::Metadata(_) => "metadata",
        }
    }

    /// The size of its files.
    fn bytes(&self) -> u64 {
        const FILES: &str = "rocksdb.total-sst-files-size";
        let bytes = match self {
            Self::Partitions(stores) => {
                let properties = [FILES, "rocksdb.total-blob-file-size"];
                properties.into_iter().map(|name| stores.property(name)).sum()
            }
            Self::Log(server) => server.property(FILES),
            Self::Metadata(server) => server.property(FILES),
        };
        bytes.unwrap_or(0)
    }

    /// Fails if deleted data remains, for example because `room` is too small. A compaction writes new files before it
    /// deletes the old ones.
    fn compact(&self, room: &dyn Fn() -> u64) -> Result<(), String> {
        match self {
            Self::Partitions(stores) => {
                let unerased = stores.erase(room, PATIENCE);
                if !unerased.is_empty() {
                    return Err(explain(&unerased, room()));
                }
            }
            _ if room() < self.bytes() => return Err(lack_of_space(self.bytes(), room())),
            Self::Log(server) => server.compact(),
            Self::Metadata(server) => server.compact(),
        }
        Ok(())
    }
}

fn lack_of_space(needed: u64, room: u64) -> String {
    format!("not enough disk space: needs {} MiB, {} MiB are available", needed.div_ceil(1 << 20), room >> 20)
}

/// Names the partitions for each reason, with the space that suffices for all of them.
fn explain(unerased: &BTreeMap<PartitionId, Unerased>, room: u64) -> String {
    let needs = unerased.values().map(|reason| if let Unerased::NoRoom { needed } = reason { *needed } else { 0 });
    let lack = lack_of_space(needs.max().unwrap_or(0), room);
    let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (partition, reason) in unerased {
        let reason = match reason {
            Unerased::NoRoom { .. } => &lack,
            Unerased::Damaged => "the store is damaged, see `abidectl status`",
            Unerased::NotSpilled => "the latest deletions are still in memory, try again",
            Unerased::StillRead => "a query still reads deleted data, try again when it has ended",
            Unerased::Failed => "a compaction has failed, see the file `partitions/LOG` of the node",
        };
        by_reason.entry(reason).or_default().push(partition.to_string());
    }
    let explained = by_reason.into_iter().map(|(reason, partitions)| {
        let noun = if partitions.len() == 1 { "partition" } else { "partitions" };
        format!("{reason} (not erased: {noun} {})", partitions.join(", "))
    });
    explained.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_runs_one_compaction_at_a_time() {
        let runs = Compactions::default();
        assert!(runs.begin("log", 1));
        assert!(!runs.begin("log", 2));
        assert!(runs.begin("partitions", 3));
        runs.end("log", String::new());
        assert!(runs.begin("log", 4));
    }

    #[test]
    fn the_partitions_that_are_not_erased_are_named_with_their_reason() {
        let reasons = [Unerased::NoRoom { needed: 9 << 20 }, Unerased::Damaged, Unerased::NoRoom { needed: 5 << 20 }];
        assert_eq!(
            explain(&(0..).map(PartitionId).zip(reasons).collect(), 2 << 20),
            "not enough disk space: needs 9 MiB, 2 MiB are available (not erased: partitions 0, 2); \
             the store is damaged, see `abidectl status` (not erased: partition 1)"
        );
    }
}

//! Reads pages of a log for `abidectl logs dump`. The number of records and bytes per page is limited.

use std::time::Duration;

use abide_log::{LogChain, LogReader, ReadError, Record};
use abide_metadata::keys;
use abide_node_status::state::Member;
use abide_processor::describe;
use abide_rpc::proto::observe::{LogPage, LogRecord, ReadLog};
use abide_types::{Lsn, PartitionId, error_chain};
use tonic::Status;

/// Payload bytes per page. A larger record gets a page of its own.
const PAGE_BYTES: usize = 1 << 20;
/// Records per page.
const MAX_PAGE_RECORDS: u32 = 1000;
/// The highest start position. No log reaches it, and it leaves room for additions without an overflow.
const MAX_START: u64 = u64::MAX / 2;
/// Time that log servers have for a page. Shorter than the timeout of `abidectl`.
const READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Why a page cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PageError {
    #[error("partition {partition} does not exist; the cluster has {partitions}")]
    NoPartition { partition: u32, partitions: u16 },
    #[error("the metadata of log {partition} is invalid")]
    Chain { partition: PartitionId, source: abide_log::ChainError },
    #[error("the log servers did not answer within {READ_TIMEOUT:?}")]
    TimedOut,
    #[error(transparent)]
    Read(ReadError),
}

impl From<PageError> for Status {
    fn from(error: PageError) -> Self {
        let message = error_chain(&error);
        match error {
            PageError::NoPartition { .. } => Self::not_found(message),
            PageError::Read(ReadError::Trimmed { .. }) => Self::out_of_range(message),
            PageError::Chain { .. } => Self::data_loss(message),
            PageError::TimedOut | PageError::Read(_) => Self::unavailable(message),
        }
    }
}

/// Reads one page.
pub(crate) async fn read(member: &Member, request: &ReadLog) -> Result<LogPage, PageError> {
    let view = member.metadata.view();
    let partitions = view.cluster.as_ref().map_or(0, |cluster| cluster.partitions);
    let partition = u16::try_from(request.partition)
        .ok()
        .filter(|partition| *partition < partitions)
        .map(PartitionId)
        .ok_or(PageError::NoPartition { partition: request.partition, partitions })?;
    // A log without records has no chain.
    let chain = match view.raw(&keys::log(partition)) {
        Some(stored) => LogChain::from_json(&stored.value).map_err(|source| PageError::Chain { partition, source })?,
        None => LogChain::default(),
    };
    let records_max = request.records_max.clamp(1, MAX_PAGE_RECORDS) as usize;
    let end = if request.end == 0 { u64::MAX } else { request.end };
    let mut from = match request.from {
        0 => chain.first_lsn(),
        from => Lsn(from.min(MAX_START)),
    };
    let mut records = Vec::new();
    if from.0 < end {
        records = page(member, partition, &chain, &mut from, request.from == 0).await?;
    }
    records.truncate(records_max);
    records.retain(|record| record.lsn().0 < end);
    let next = records.last().map(|record| record.lsn().next().0);
    Ok(LogPage {
        records: records.into_iter().map(to_wire).collect(),
        next: next.filter(|next| *next < end).unwrap_or(0),
    })
}

/// Reads records starting at `from`. With `the_first`, it moves `from` to the first record that log servers still
/// have, because they may have trimmed more than the chain says.
async fn page(
    member: &Member,
    partition: PartitionId,
    chain: &LogChain,
    from: &mut Lsn,
    the_first: bool,
) -> Result<Vec<Record>, PageError> {
    let reading = async {
        loop {
            match LogReader::read_page(&member.log, partition, chain, *from, PAGE_BYTES).await {
                Err(ReadError::Trimmed { first, .. }) if the_first && *from < first => *from = first,
                outcome => return outcome,
            }
        }
    };
    let read = tokio::time::timeout(READ_TIMEOUT, reading).await;
    read.map_err(|_| PageError::TimedOut)?.map_err(PageError::Read)
}

fn to_wire(record: Record) -> LogRecord {
    let lsn = record.lsn();
    let epoch = record.epoch().0;
    let payload = record.into_payload();
    let mut result =
        LogRecord { lsn: lsn.0, epoch, bytes: payload.len() as u64, commands: "[]".to_owned(), ..LogRecord::default() };
    match describe::batch(lsn, payload) {
        Ok(described) => {
            result.at = described.at.0;
            result.commands = serde_json::Value::Array(described.commands).to_string();
        }
        Err(error) => result.problem = error_chain(&error),
    }
    result
}

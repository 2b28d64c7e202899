//! The requests that a scan sends to the leaders.

use std::collections::VecDeque;
use std::ops::Range;

use abide_partition_client::scan::ScanRequest;
use abide_types::PartitionId;
use bytes::Bytes;

/// Maximum number of key ranges per request.
const PAGE_RANGES: usize = 256;

pub(crate) type Requests = VecDeque<(PartitionId, ScanRequest)>;

/// The requests for some ranges of a partition.
pub(crate) fn requests_for(partition: PartitionId, ranges: &[Range<Bytes>], template: &ScanRequest) -> Requests {
    let request = |ranges: &[_]| (partition, ScanRequest { ranges: ranges.to_vec(), ..template.clone() });
    ranges.chunks(PAGE_RANGES).map(request).collect()
}

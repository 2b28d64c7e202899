//! Standing grants, which let a leader start invocations that have not arrived yet.
//!
//! Without them, each call would cost a request to the keeper, even under a limit that is far from being reached. With
//! them, a leader asks about once in each lease.
//!
//! The keeper counts a standing grant as if it were used completely, so the limits hold as they do for other grants. An
//! unused part is therefore unavailable to other leaders. For that reason, standing grants come only from a surplus,
//! and only while no leader waits. Start at [`Standing`].

use std::num::NonZeroU32;

use abide_clock::Instant;
use abide_pacing::TokenBucket;
use abide_schema::Rate;

use super::leases::Leases;
use crate::rule_bucket::RuleBucket;

/// Standing grants leave the limit on concurrency divided by this number free, that is, a quarter.
const FREE_PART: u32 = 4;

/// What a leader can start within a lease without asking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Standing {
    /// The number of starts, in addition to those for invocations that wait.
    pub starts: u32,
    /// The number of the leader's attempts that may run at once, including those that already run. The leader does not
    /// report their ends while the grant lasts.
    pub running: u32,
}

/// The number of the `free` attempts that standing grants may take. For example, with a limit of 100 and 40 free, they
/// may take 15. `None` if less than a quarter of the limit is free.
pub(super) fn spare_attempts(limit: NonZeroU32, free: u32) -> Option<u32> {
    free.checked_sub(limit.get().div_ceil(FREE_PART))
}

/// The number of starts that standing grants may take from a token bucket. They leave it at least half full, and take
/// no more than the rate refills within one lease.
pub(super) fn spare_starts(
    bucket: &RuleBucket,
    (rate, burst): (Rate, Option<NonZeroU32>),
    leases: Leases,
    now: Instant,
) -> u32 {
    let size = TokenBucket::full(leases.refill(rate, burst), now).available(now);
    let reserve = size - leases.starts_within(rate).min(size / 2);
    bucket.available(now).saturating_sub(reserve)
}

//! What the cluster survives: whether each partition and the metadata plane serve, and how many more failures they
//! tolerate.
//!
//! [`Layout::survival`] is the only place that counts quorums and copies. The status calls it for the cluster as it is
//! ([`Layout::of`]). Commands call it for the cluster as it would be after their change ([`Forecast::of`]).

mod flaws;
mod forecast;
mod layout;
mod observed;
mod verdict;

pub use forecast::{Forecast, ForecastInput};
pub use layout::{Layout, Liveness, Quorum};
pub use observed::{Chains, chains, voter_sets};
pub use verdict::{Outage, PartitionVerdict, Survival, Tolerance, Verdict};

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;

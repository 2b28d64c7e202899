//! Wrong clocks, broken links, long round trips and old disks.
//!
//! The tests need root privileges, nftables, `wirefilter` and libfaketime. They print how long each reaction took.

mod clocks;
mod counters;
mod disks;
mod founding;
mod links;
mod pods;

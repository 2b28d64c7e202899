//! The limit of the process on open files. Start at [`raise_file_limit`].

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The soft limits to try. macOS reports no hard limit, but rejects more than the second value.
const SOFT_LIMITS: [u64; 2] = [1 << 20, 10_240];

/// Raises the soft limit on open files as far as the hard limit allows, and returns it.
///
/// Shells and service managers set a soft limit of 1,024 for programs that use `select`.
pub fn raise_file_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let before = current.unwrap_or(u64::MAX);
    for wanted in SOFT_LIMITS {
        let wanted = wanted.min(maximum.unwrap_or(u64::MAX));
        let current = Some(wanted);
        if before < wanted && setrlimit(Resource::Nofile, Rlimit { current, maximum }).is_ok() {
            return wanted;
        }
    }
    before
}

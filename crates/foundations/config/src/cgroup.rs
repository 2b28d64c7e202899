//! Finds out how much memory the process can use. Start at [`available_memory`].
//!
//! It reads the files itself, because the tests give it other roots than `/`, and it needs only a few numbers.

use std::fs;
use std::path::{Component, Path};

use crate::text::ByteCount;

/// The lowest memory limit of the cgroups of this process, or the memory of the machine if that is less. `root` is the
/// directory that contains `proc` and `sys`. `None` on systems other than Linux.
pub fn available_memory(root: &Path) -> Option<ByteCount> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = groups.lines().filter_map(|line| limit_of(root, line));
    limits.chain(machine_memory(root)).min().map(ByteCount)
}

/// The limit of the group in a line `hierarchy:controllers:path`; see cgroups(7).
fn limit_of(root: &Path, line: &str) -> Option<u64> {
    let (_, rest) = line.split_once(':')?;
    let (controllers, path) = rest.split_once(':')?;
    let (mount, files): (_, &[&str]) = match controllers {
        // Above `memory.high`, the kernel nearly stops the process.
        "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
        _ if controllers.split(',').any(|name| name == "memory") => {
            ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        }
        _ => return None,
    };
    let path = Path::new(path.trim_start_matches('/'));
    // The group is outside of the cgroup namespace, so its files are not visible.
    if path.components().any(|part| part == Component::ParentDir) {
        return None;
    }
    // The limits of parents apply as well. A container can have its own group at the mount point, whatever the path is.
    let groups = path.ancestors().map(|group| root.join(mount).join(group));
    let files = groups.clone().flat_map(|group| files.iter().map(move |file| group.join(file)));
    let limits = files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
    limits.chain(groups.filter_map(|group| inherited_limit(&group))).min()
}

/// In cgroup 1, a group also reports the limit of parents that its container cannot see, such as the task on Amazon
/// ECS.
fn inherited_limit(group: &Path) -> Option<u64> {
    let text = fs::read_to_string(group.join("memory.stat")).ok()?;
    let limit = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?;
    limit.trim().parse().ok()
}

fn machine_memory(root: &Path) -> Option<u64> {
    let text = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.split_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1024)
}

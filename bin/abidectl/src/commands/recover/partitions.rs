//! What a plan does with the partitions, as text. Start at [`describe`].
//!
//! Partitions with the same fate share their lines. Otherwise one that begins empty would hide among dozens.

use abide_rpc::proto::recovery::partition_copy::Kind;
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{ExpectedReplicas, PartitionCopy, PartitionPlan};

use crate::output::{count, time};

const UNPROVEN: &str = "Such a copy is valid unless data directories were put back since it was written.";

/// The lines for the partitions that were examined. Those that begin empty come last.
pub(super) fn describe(plans: &[PartitionPlan]) -> Vec<String> {
    let mut groups = group_by(plans, fate);
    groups.sort_by_key(|group| begins_empty(group[0]));
    let mut lines: Vec<String> = groups.iter().flat_map(|group| describe_group(group)).collect();
    let mut ignored = plans.iter().flat_map(|plan| plan.ignored.iter().map(|reason| (plan.partition, reason)));
    if let Some((partition, reason)) = ignored.next() {
        let others = match ignored.count() {
            0 => String::new(),
            others => format!(" `--json` has {} of this kind.", count(others, "further reason")),
        };
        lines.push(format!("Not used for partition {partition}: {reason}.{others}"));
    }
    lines
}

/// The lines for partitions of which only the metadata is known.
pub(super) fn describe_expected(expected: &[ExpectedReplicas]) -> Vec<String> {
    let mut groups = group_by(expected, |partition| partition.running.len());
    groups.sort_by_key(|group| std::cmp::Reverse(group[0].running.len()));
    let lines = groups.iter().map(|group| {
        let subject = capitalized(&numbers(group.iter().map(|partition| partition.partition)));
        let mut names: Vec<&str> = group.iter().flat_map(|partition| &partition.running).map(String::as_str).collect();
        names.sort_unstable();
        names.dedup();
        match group[0].running.len() {
            0 => format!("{subject}: NO replica on a running node, so the data may be lost."),
            running => format!("{subject}: {} on running nodes ({}).", count(running, "replica"), names.join(", ")),
        }
    });
    lines.collect()
}

/// Whether a partition loses all its data.
pub(super) fn begins_empty(plan: &PartitionPlan) -> bool {
    plan.step() != Step::Wait && plan.best.is_none()
}

/// `partition 3`, or `partitions 0-5, 7`. The numbers must be in order.
pub(super) fn numbers(partitions: impl IntoIterator<Item = u32>) -> String {
    let partitions: Vec<u32> = partitions.into_iter().collect();
    let runs = partitions.chunk_by(|left, right| left + 1 == *right).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    let noun = if partitions.len() == 1 { "partition" } else { "partitions" };
    format!("{noun} {}", runs.collect::<Vec<_>>().join(", "))
}

/// From which copy partitions with the same fate continue, after the subject of the sentence.
fn source(group: &[&PartitionPlan]) -> String {
    let is_one = group.len() == 1;
    let ending = if is_one { "s" } else { "" };
    match &group[0].best {
        Some(best) => format!("continue{ending} from {}", copy(best, is_one)),
        None => format!("begin{ending} EMPTY, because no store and no snapshot is left"),
    }
}

/// What partitions must have in common to share their lines.
fn fate(plan: &PartitionPlan) -> impl PartialEq + use<> {
    let described = |found: &PartitionCopy| (copy(found, false), found.is_proven);
    if plan.step() == Step::Wait {
        return Err(plan.waits_for.clone());
    }
    Ok((plan.best.as_ref().map(described), plan.offered.as_ref().map(described), plan.is_lossless))
}

fn group_by<T, K: PartialEq>(items: &[T], key: impl Fn(&T) -> K) -> Vec<Vec<&T>> {
    let mut groups: Vec<Vec<&T>> = Vec::new();
    for item in items {
        match groups.iter_mut().find(|group| key(group[0]) == key(item)) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

fn describe_group(group: &[&PartitionPlan]) -> Vec<String> {
    let first = group[0];
    let subject = capitalized(&numbers(group.iter().map(|plan| plan.partition)));
    if first.step() == Step::Wait {
        let verb = if group.len() == 1 { "does" } else { "do" };
        return vec![format!("{subject} {verb} not serve yet: {}.", first.waits_for)];
    }
    let mut lines = vec![format!("{subject} {}.", source(group))];
    if first.best.is_some() {
        let proof = if first.is_lossless { " No record is lost." } else { "" };
        lines.push(format!("  {}{proof}", last_records(group)));
    }
    if first.best.as_ref().is_some_and(|best| !best.is_proven) {
        lines.push(format!("  Warning: the history is not proven. {UNPROVEN}"));
    }
    if let Some(offered) = &first.offered {
        lines.push(format!(
            "  Newer, but not used, because the history is not proven: {}.",
            copy(offered, group.len() == 1)
        ));
    }
    lines
}

fn last_records(group: &[&PartitionPlan]) -> String {
    let times = group.iter().map(|plan| plan.written_at).filter(|millis| *millis > 0);
    let (Some(earliest), Some(latest)) = (times.clone().min().map(time), times.clone().max().map(time)) else {
        return "The time of the last kept record is unknown.".to_owned();
    };
    let unknown = match group.len() - times.count() {
        0 => String::new(),
        unknown => format!(" (unknown for {unknown})"),
    };
    if earliest == latest {
        format!("The last kept record is from {latest}{unknown}.")
    } else {
        format!("The last kept records are from {earliest} to {latest}{unknown}.")
    }
}

/// Each partition has a snapshot of its own, so only the line of a single partition names it.
fn copy(copy: &PartitionCopy, is_one: bool) -> String {
    let name = &copy.name;
    match copy.kind() {
        Kind::Log => "the log".to_owned(),
        Kind::Store => format!("the store of {name}"),
        Kind::DamagedStore => format!("the damaged store of {name}"),
        Kind::FormerStore => format!("the former store of {name}"),
        Kind::Snapshot if is_one => format!("the snapshot {name}"),
        Kind::Snapshot => "the snapshots".to_owned(),
        Kind::Backup => format!("the restored backup {name}"),
    }
}

fn capitalized(text: &str) -> String {
    let mut text = text.to_owned();
    text[..1].make_ascii_uppercase();
    text
}

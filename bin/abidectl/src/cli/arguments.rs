//! Arguments that several commands share.

use std::time::Duration;

use abide_input::duration;
use clap::Args;

use crate::select;

/// Whether a command waits for the cluster to finish a change.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct Wait {
    /// Wait until the change is complete, and show the progress
    #[arg(long)]
    wait: bool,
    /// Wait for at most this time, and exit with code 1 if the change is incomplete; implies `--wait` [default: 3600]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    timeout: Option<Duration>,
}

impl Wait {
    /// How long to wait, if at all.
    pub(crate) fn limit(self) -> Option<Duration> {
        match (self.wait, self.timeout) {
            (_, Some(limit)) => Some(limit),
            (true, None) => Some(Duration::from_secs(3600)),
            (false, None) => None,
        }
    }
}

/// One or more nodes.
#[derive(Debug, Args)]
pub(crate) struct NodeNames {
    /// Node ids or names, such as `N1`, `1` or `node1`
    #[arg(value_name = "NODE", value_delimiter = ',', required_unless_present = "nodes_flag")]
    nodes: Vec<String>,
    /// Same as the argument
    #[arg(long = "nodes", value_name = "NODE", value_delimiter = ',', conflicts_with = "nodes", hide = true)]
    nodes_flag: Vec<String>,
}

impl NodeNames {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &String> {
        self.nodes.iter().chain(&self.nodes_flag)
    }
}

/// One or more partitions.
#[derive(Debug, Args)]
pub(crate) struct SomePartitions {
    /// Partitions, such as `0`, `1-4` or `0,2-3`
    #[arg(value_name = "PARTITIONS", value_delimiter = ',', required = true)]
    partitions: Vec<select::Partitions>,
}

impl SomePartitions {
    pub(crate) fn numbers(&self) -> Vec<u32> {
        select::numbers(&self.partitions)
    }
}

/// Any number of partitions. None stands for all.
#[derive(Debug, Args)]
pub(crate) struct AnyPartitions {
    /// Partitions, such as `0`, `1-4` or `0,2-3` [default: all]
    #[arg(value_name = "PARTITIONS", value_delimiter = ',')]
    partitions: Vec<select::Partitions>,
}

impl AnyPartitions {
    pub(crate) fn numbers(&self) -> Vec<u32> {
        select::numbers(&self.partitions)
    }
}

/// Parses a duration or a number of seconds.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    duration::or_count_of(Duration::from_secs, text)
}

/// Parses a duration or a number of milliseconds.
pub(super) fn millis(text: &str) -> Result<Duration, String> {
    duration::or_count_of(Duration::from_millis, text)
}

/// Parses a number of days, or a duration of whole days.
pub(super) fn days(text: &str) -> Result<u16, String> {
    const DAY: u64 = 86_400;
    let length = duration::or_count_of(|days| Duration::from_secs(days.saturating_mul(DAY)), text)?;
    let days = u16::try_from(length.as_secs() / DAY).ok();
    let days = days.filter(|days| *days > 0 && length.as_secs().is_multiple_of(DAY));
    days.ok_or_else(|| "use 1 to 65535 whole days".to_owned())
}

/// Parses `N2`, `n2` or `2`.
pub(super) fn node_id(text: &str) -> Result<u32, String> {
    let digits = text.strip_prefix(['N', 'n']).unwrap_or(text);
    match digits.parse() {
        Ok(id) if id > 0 => Ok(id),
        _ => Err("use a node id, such as N1 or 1".to_owned()),
    }
}

//! The resources that processes use, from `/proc`, and the check that they level off. Start at [`Growth`].
//!
//! All figures are zero if the process has exited, or if the system has no `/proc`.

use std::fs;

/// The unit of processor time in `/proc`. The same on all current Linux systems.
const TICKS_PER_SECOND: f64 = 100.0;
/// How much the mean may grow from the middle third of a run to the last.
const GROWTH_MAX: f64 = 1.25;

/// Samples of some resources during a run.
#[derive(Debug)]
pub struct Growth<const N: usize> {
    resources: [(String, f64); N],
    samples: Vec<[f64; N]>,
}

impl<const N: usize> Growth<N> {
    /// Takes the name of each resource, with the growth that is ignored as noise.
    pub fn new(resources: [(&str, f64); N]) -> Self {
        let resources = resources.map(|(name, noise)| (name.to_owned(), noise));
        let samples = Vec::new();
        Self { resources, samples }
    }

    /// Adds the current usage of each resource.
    pub fn add(&mut self, sample: [f64; N]) {
        self.samples.push(sample);
    }

    /// Prints the usage, and describes each resource that still grows. `None` if the run was too short.
    pub fn audit(&self) -> Option<Vec<String>> {
        let third = Some(self.samples.len() / 3).filter(|third| *third > 0)?;
        let (earlier, last) = self.samples.split_at(self.samples.len() - third);
        let middle = &earlier[earlier.len() - third..];
        let mut violations = Vec::new();
        for (index, (name, noise)) in self.resources.iter().enumerate() {
            let [before, after] =
                [middle, last].map(|samples| samples.iter().map(|sample| sample[index]).sum::<f64>() / third as f64);
            let line = format!("{name}: {before:.1} in the middle third, {after:.1} in the last");
            println!("{line}");
            if before * GROWTH_MAX < after && before + noise < after {
                violations.push(format!("the usage still grows: {line}"));
            }
        }
        Some(violations)
    }
}

/// The CPU time that a process has used, in seconds.
pub fn cpu_seconds(process: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    // Fields 14 and 15, counted from 1. Field 2 can contain spaces and ends with a parenthesis.
    let after_name = stat.rsplit(") ").next().unwrap_or_default();
    let fields = after_name.split(' ').skip(11).take(2);
    let ticks: f64 = fields.filter_map(|field| field.parse::<f64>().ok()).sum();
    ticks / TICKS_PER_SECOND
}

/// A figure such as `VmRSS` in the status of a process, in MiB.
pub fn memory_mib(process: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
    kib.unwrap_or(0) / 1024
}

/// The number of open files of a process.
pub fn descriptors(process: u32) -> usize {
    fs::read_dir(format!("/proc/{process}/fd")).map_or(0, Iterator::count)
}

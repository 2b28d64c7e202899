//! The memory and the file descriptors of the nodes during a drill, which must level off.

use std::fs;

use abide_test_cluster::Cluster;

/// How much the usage may grow from the middle third of the drill to the last.
const GROWTH_MAX: f64 = 1.25;
/// The resources, each with the growth that is ignored as noise.
const RESOURCES: [(&str, f64); 2] = [("MiB of memory", 64.0), ("descriptors", 32.0)];

/// For each sample, the highest usage of each resource among the nodes.
#[derive(Debug, Default)]
pub(super) struct Usage {
    samples: Vec<[f64; 2]>,
}

impl Usage {
    pub(super) fn sample(&mut self, cluster: &Cluster) {
        let processes = || (0..cluster.len()).filter_map(|node| cluster.id(node));
        let highest = |measure: fn(u32) -> f64| processes().map(measure).fold(0.0, f64::max);
        (self.samples).push([highest(memory_mib), highest(descriptors)]);
    }

    /// Prints the usage, and describes each resource that still grows.
    pub(super) fn audit(&self) -> Vec<String> {
        let third = self.samples.len() / 3;
        if third == 0 {
            println!("the drill was too short to compare memory and descriptors");
            return Vec::new();
        }
        let (earlier, last) = self.samples.split_at(self.samples.len() - third);
        let middle = &earlier[earlier.len() - third..];
        let mut violations = Vec::new();
        for (index, (name, noise)) in RESOURCES.into_iter().enumerate() {
            let [before, after] = [middle, last].map(|samples| {
                samples.iter().map(|sample| sample[index]).sum::<f64>() / third as f64
            });
            let line = format!("{before:.0} {name} in the middle third, {after:.0} in the last");
            println!("{line}");
            if before * GROWTH_MAX < after && before + noise < after {
                violations.push(format!("a node leaks: {line}"));
            }
        }
        violations
    }
}

fn memory_mib(process: u32) -> f64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.trim().split(' ').next()?.parse::<f64>().ok());
    kib.unwrap_or(0.0) / 1024.0
}

fn descriptors(process: u32) -> f64 {
    fs::read_dir(format!("/proc/{process}/fd")).map_or(0.0, |entries| entries.count() as f64)
}

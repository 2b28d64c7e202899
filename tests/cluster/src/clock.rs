//! A time of day that a test changes while the node runs.

use std::fs;
use std::path::PathBuf;

use crate::cluster::Cluster;

/// libfaketime leaves files in `/dev/shm` when its process is killed, so the node gets a private one.
const WRAPPER: &str = r#"mount -n -t tmpfs tmpfs /dev/shm && exec env "$@""#;

/// The clock of one node. Its monotonic clock stays correct. Needs root privileges and libfaketime.
#[derive(Debug)]
pub struct Clock {
    file: PathBuf,
}

impl Clock {
    /// An hour in seconds.
    pub const HOUR: i64 = 3600;
    /// A year in seconds.
    pub const YEAR: i64 = 365 * 24 * Clock::HOUR;

    /// Gives each node its own clock from its next start. All are correct at first.
    pub fn install(cluster: &mut Cluster) -> Vec<Clock> {
        let library = library().expect("libfaketime is missing; run `scripts/bootstrap faults`");
        let nodes = 0..cluster.len();
        let install = |node| {
            let file = cluster.folder().join(format!("clock{node}"));
            let variables = [
                &format!("LD_PRELOAD={}", library.display()),
                &format!("FAKETIME_TIMESTAMP_FILE={}", file.display()),
                "FAKETIME_NO_CACHE=1",
                "FAKETIME_DONT_FAKE_MONOTONIC=1",
                "NO_FAKE_STAT=1",
            ];
            let shell = ["unshare", "--mount", "sh", "-c", WRAPPER, "clock"];
            cluster.set_wrapper(node, &[&shell[..], &variables[..]].concat());
            let clock = Clock { file };
            clock.set_offset(0);
            clock
        };
        nodes.map(install).collect()
    }

    /// Makes the clock jump, so that it is `seconds` ahead of the real time.
    pub fn set_offset(&self, seconds: i64) {
        // The node reads the file all the time, and must not find it empty.
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{seconds:+}\n")).expect("write the offset of a clock");
        fs::rename(new, &self.file).expect("replace the offset of a clock");
    }
}

fn library() -> Option<PathBuf> {
    let folders = fs::read_dir("/usr/lib").ok()?.flatten();
    folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1")).find(|path| path.exists())
}

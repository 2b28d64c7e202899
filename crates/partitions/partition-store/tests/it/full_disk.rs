//! Simulates a disk that becomes full while RocksDB creates a column family.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

/// Makes RocksDB fail when it writes its next options file, which is the last step of creating a
/// column family. Other files can be written.
pub fn reject_options(dir: &Path) {
    let number = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let digits = name.trim_start_matches(|symbol: char| !symbol.is_ascii_digit());
        digits.split('.').next()?.parse::<u64>().ok()
    };
    let files = fs::read_dir(dir).unwrap();
    let last = files.filter_map(|file| number(file.unwrap())).max().unwrap();
    // RocksDB numbers all of its files together.
    for next in last + 1..last + 20 {
        symlink("/dev/full", dir.join(format!("OPTIONS-{next:06}.dbtmp"))).unwrap();
    }
}

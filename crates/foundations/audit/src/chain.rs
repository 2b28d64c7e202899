//! The files with the lines of one kind. Start at [`Chain::append`].
//!
//! The name of a file contains the number of its first line. The oldest file is deleted when there
//! are too many.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::PathBuf;

use ring::digest::{SHA256, digest};

use crate::entry::{Entry, Event, Kind, Line};

/// Size at which a new file begins.
const FILE_BYTES: u64 = 8 << 20;
/// Maximum number of files of each kind.
const FILES_MAX: usize = 8;

/// The lines of one kind, in several files.
pub(crate) struct Chain {
    folder: PathBuf,
    kind: Kind,
    file_bytes: u64,
    /// `None` until the first line, and after an error. The file may end in the middle of a line then.
    tail: Option<Tail>,
}

/// The end of the newest file.
struct Tail {
    file: File,
    bytes: u64,
    /// The number of the next line.
    next: u64,
    /// The hash of the last line.
    hash: String,
}

impl Chain {
    pub(crate) const fn new(folder: PathBuf, kind: Kind) -> Self {
        Self { folder, kind, file_bytes: FILE_BYTES, tail: None }
    }

    /// Appends a line, which receives the hash of the last one.
    pub(crate) fn append(&mut self, at_ms: u64, event: Event, lost: u64) -> io::Result<()> {
        let mut tail = match self.tail.take() {
            Some(tail) if tail.bytes < self.file_bytes => tail,
            Some(full) => self.create(full.next, full.hash)?,
            None => self.reopen()?,
        };
        let line = serde_json::to_string(&Line { at_ms, event, lost, previous: tail.hash })?;
        tail.file.write_all(format!("{line}\n").as_bytes())?;
        tail.bytes += line.len() as u64 + 1;
        tail.next += 1;
        tail.hash = hash(line.as_bytes());
        self.tail = Some(tail);
        Ok(())
    }

    fn create(&self, first: u64, hash: String) -> io::Result<Tail> {
        let files = self.files()?;
        let surplus = (files.len() + 1).saturating_sub(FILES_MAX);
        for (_, path) in &files[..surplus] {
            fs::remove_file(path)?;
        }
        let path = self.folder.join(format!("{}-{first:012}.jsonl", self.kind.name()));
        Ok(Tail { file: OpenOptions::new().create(true).append(true).open(path)?, bytes: 0, next: first, hash })
    }

    /// Continues after the last line of an earlier run.
    fn reopen(&self) -> io::Result<Tail> {
        while let Some((first, path)) = self.files()?.pop() {
            let content = fs::read(&path)?;
            let Some(last) = lines(&content).last() else {
                // A crash came before its first line.
                fs::remove_file(path)?;
                continue;
            };
            let mut file = OpenOptions::new().append(true).open(path)?;
            if !content.ends_with(b"\n") {
                file.write_all(b"\n")?;
            }
            return Ok(Tail {
                file,
                bytes: content.len() as u64,
                next: first + lines(&content).count() as u64,
                hash: hash(last),
            });
        }
        self.create(1, String::new())
    }

    /// The newest entries, the oldest first.
    pub(crate) fn newest(&self, count: usize) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut files = self.files()?;
        while entries.len() < count
            && let Some((first, path)) = files.pop()
        {
            let before = match files.last() {
                Some((_, path)) => lines(&fs::read(path)?).last().map(hash),
                None => None,
            };
            let mut found = self.entries(first, &fs::read(path)?, before);
            found.append(&mut entries);
            entries = found;
        }
        Ok(entries.split_off(entries.len().saturating_sub(count)))
    }

    /// The entries of a file. `previous` is the hash of the line before it, if that still exists.
    fn entries(&self, first: u64, content: &[u8], mut previous: Option<String>) -> Vec<Entry> {
        let numbered = lines(content).zip(first..);
        let entries = numbered.map(|(line, number)| {
            let before = previous.replace(hash(line));
            let parsed: Option<Line> = serde_json::from_slice(line).ok();
            let follows = |line: &Line| before.is_none_or(|before| before == line.previous);
            Entry {
                kind: self.kind,
                number,
                intact: parsed.as_ref().is_some_and(follows),
                at_ms: parsed.as_ref().map_or(0, |line| line.at_ms),
                lost: parsed.as_ref().map_or(0, |line| line.lost),
                event: parsed.map(|line| line.event).unwrap_or_default(),
            }
        });
        entries.collect()
    }

    /// The files with the numbers of their first lines, the oldest first.
    fn files(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let mut files = Vec::new();
        for file in fs::read_dir(&self.folder)? {
            let path = file?.path();
            let name = path.file_stem().and_then(|name| name.to_str());
            let number = name
                .and_then(|name| name.strip_prefix(self.kind.name())?.strip_prefix('-'))
                .and_then(|number| number.parse().ok());
            files.extend(number.map(|number| (number, path)));
        }
        files.sort_unstable();
        Ok(files)
    }
}

fn lines(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = content.split(|byte| *byte == b'\n');
    lines.filter(|line| !line.is_empty())
}

fn hash(line: &[u8]) -> String {
    hex::encode(digest(&SHA256, line))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn chain(folder: &tempfile::TempDir) -> Chain {
        Chain::new(folder.path().to_owned(), Kind::Change)
    }

    fn append(chain: &mut Chain, action: &str) {
        let event = Event { action: action.to_owned(), ..Event::default() };
        chain.append(7, event, 0).unwrap();
    }

    /// `number action` of each entry, and `!` if it is not intact.
    fn shown(chain: &Chain, count: usize) -> Vec<String> {
        let entries = chain.newest(count).unwrap().into_iter();
        let shown = entries.map(|entry| {
            let mark = if entry.intact { "" } else { "!" };
            format!("{} {}{mark}", entry.number, entry.event.action)
        });
        shown.collect()
    }

    #[test]
    fn a_restart_continues_the_chain() {
        let folder = tempfile::tempdir().unwrap();
        append(&mut chain(&folder), "a");
        append(&mut chain(&folder), "b");
        append(&mut chain(&folder), "c");
        assert_eq!(shown(&chain(&folder), 9), ["1 a", "2 b", "3 c"]);
        assert_eq!(shown(&chain(&folder), 2), ["2 b", "3 c"]);
    }

    #[test]
    fn changed_and_removed_lines_are_visible() {
        let folder = tempfile::tempdir().unwrap();
        let mut chain = chain(&folder);
        for action in ["a", "b", "c", "d"] {
            append(&mut chain, action);
        }
        let path = chain.files().unwrap()[0].1.clone();
        let written = fs::read_to_string(&path).unwrap();
        fs::write(&path, written.replace("\"b\"", "\"x\"")).unwrap();
        assert_eq!(shown(&chain, 9), ["1 a", "2 x", "3 c!", "4 d"]);
        let lines: Vec<&str> = written.lines().collect();
        fs::write(&path, [lines[0], lines[1], lines[3], ""].join("\n")).unwrap();
        assert_eq!(shown(&chain, 9), ["1 a", "2 b", "3 d!"]);
    }

    #[test]
    fn a_torn_line_is_kept_and_the_next_one_follows_it() {
        let folder = tempfile::tempdir().unwrap();
        append(&mut chain(&folder), "a");
        let path = chain(&folder).files().unwrap()[0].1.clone();
        let mut file = OpenOptions::new().append(true).open(path).unwrap();
        file.write_all(b"{\"at_ms").unwrap();
        append(&mut chain(&folder), "c");
        assert_eq!(shown(&chain(&folder), 9), ["1 a", "2 !", "3 c"]);
    }

    #[test]
    fn the_oldest_files_are_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let mut chain = chain(&folder);
        chain.file_bytes = 1;
        for _ in 0..FILES_MAX + 3 {
            append(&mut chain, "a");
        }
        assert_eq!(chain.files().unwrap().len(), FILES_MAX);
        let shown = shown(&chain, 99);
        assert_eq!((shown.len(), shown[0].as_str()), (FILES_MAX, "4 a"));
    }
}

//! Notices when a source file of the project is saved. Start at [`Sources::poll`].
//!
//! It compares the files several times a second, which also works in containers and on network drives. Only another
//! content is a change, so a build that generates the same code again causes no endless restarts.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, DirEntry};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

/// A large project is compared less often, so that the comparisons take at most this share of a core.
const CORE_ONE_OF: u32 = 20;
/// A comparison ends after this many files and folders, for example in a home folder.
const ENTRIES_MAX: usize = 50_000;

/// Other files, such as logs and JSON, can be data that the service writes itself.
const EXTENSIONS: [&str; 20] = [
    "cjs",
    "cts",
    "go",
    "gradle",
    "java",
    "js",
    "jsx",
    "kt",
    "kts",
    "mjs",
    "mts",
    "properties",
    "py",
    "rs",
    "sh",
    "toml",
    "ts",
    "tsx",
    "yaml",
    "yml",
];
const NAMES: [&str; 6] = [".env", "go.mod", "package.json", "pom.xml", "requirements.txt", "tsconfig.json"];
/// Folders with packages and the results of builds. Hidden folders and virtual environments of Python are also skipped.
const SKIPPED: [&str; 3] = ["__pycache__", "node_modules", "venv"];
/// More such folders. Below a folder `src`, these are ordinary names, as in Java's `src/main/java/adapter/out`.
const SKIPPED_OUTSIDE_SRC: [&str; 5] = ["build", "dist", "out", "target", "vendor"];

/// The source files below a folder, as they were last seen.
pub(super) struct Sources {
    folder: PathBuf,
    files: BTreeMap<PathBuf, Version>,
    /// When the next comparison is affordable.
    due: Instant,
}

#[derive(Clone, Copy)]
struct Version {
    modified: (SystemTime, u64),
    content: u64,
}

impl Sources {
    pub(super) fn new(folder: &Path) -> Self {
        let mut sources = Self { folder: folder.to_owned(), files: BTreeMap::new(), due: Instant::now() };
        sources.compare();
        sources
    }

    /// Like [`Self::compare`], unless the last comparison is too recent.
    pub(super) fn poll(&mut self) -> Option<PathBuf> {
        if Instant::now() < self.due { None } else { self.compare() }
    }

    /// Remembers the current files, and returns one that was created, changed or deleted.
    pub(super) fn compare(&mut self) -> Option<PathBuf> {
        let start = Instant::now();
        let files: BTreeMap<_, _> =
            list(&self.folder).iter().filter_map(|file| Some((file.clone(), self.version(file)?))).collect();
        let before = std::mem::replace(&mut self.files, files);
        self.due = start + start.elapsed() * CORE_ONE_OF;
        let content = |files: &BTreeMap<PathBuf, Version>, file: &Path| files.get(file).map(|version| version.content);
        let changed =
            self.files.keys().chain(before.keys()).find(|file| content(&before, file) != content(&self.files, file))?;
        changed.strip_prefix(&self.folder).ok().map(Path::to_owned)
    }

    fn version(&self, file: &Path) -> Option<Version> {
        let metadata = fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
        let modified = (metadata.modified().ok()?, metadata.len());
        let known = self.files.get(file).filter(|known| known.modified == modified).copied();
        known.or_else(|| {
            let content = BuildHasherDefault::<DefaultHasher>::default().hash_one(fs::read(file).ok()?);
            Some(Version { modified, content })
        })
    }
}

/// The source files below `folder`. The nearest ones come first, in case there are too many.
fn list(folder: &Path) -> Vec<PathBuf> {
    let mut folders = VecDeque::from([(folder.to_owned(), false)]);
    let mut files = Vec::new();
    let mut entries = 0;
    while let Some((folder, is_in_src)) = folders.pop_front().filter(|_| entries < ENTRIES_MAX) {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            entries += 1;
            if is_source_folder(&entry, is_in_src) {
                folders.push_back((entry.path(), is_in_src || entry.file_name() == "src"));
            } else if is_source_file(&entry) {
                files.push(entry.path());
            }
        }
    }
    files
}

fn is_source_folder(entry: &DirEntry, is_in_src: bool) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    entry.file_type().is_ok_and(|kind| kind.is_dir())
        && !name.starts_with('.')
        && !SKIPPED.contains(&&*name)
        && (is_in_src || !SKIPPED_OUTSIDE_SRC.contains(&&*name))
        && !entry.path().join("pyvenv.cfg").exists()
}

/// Editors keep their unsaved copies in hidden files, and a service loads neither its tests nor declarations of types.
fn is_source_file(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    let is_code = name.rsplit_once('.').is_some_and(|(_, extension)| EXTENSIONS.contains(&extension));
    let is_test =
        name.starts_with("test_") || [".test.", ".spec.", "_test."].iter().any(|marker| name.contains(marker));
    NAMES.contains(&&*name) || is_code && !name.starts_with('.') && !is_test && !name.ends_with(".d.ts")
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn only_another_content_of_a_source_file_is_a_change() {
        let folder = tempfile::tempdir().unwrap();
        let mut sources = Sources::new(folder.path());
        let mut save = |name: &str, content: Option<&str>| {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            content.map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content)).unwrap();
            sources.compare() == Some(PathBuf::from(name))
        };
        assert!(save("src/shop.ts", Some("a")));
        assert!(!save("src/shop.ts", Some("a")));
        assert!(save("src/shop.ts", Some("ab")));
        assert!(save("src/shop.ts", None));
        assert!(save("src/vendor/stripe.ts", Some("a")));
        assert!(save(".env", Some("A=1")));
        assert!(save("src/main/resources/application.properties", Some("a=1")));
        assert!(save("config/application.yml", Some("a: 1")));
        for other in [
            "orders.json",
            "shop.log",
            "shop.test.ts",
            "next-env.d.ts",
            "node_modules/a/index.js",
            ".venv/a.py",
            "src/.#shop.ts",
            "dist/shop.js",
        ] {
            assert!(!save(other, Some("a")), "{other}");
        }
    }
}

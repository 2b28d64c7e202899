//! Shows a test how the code that it runs changes and syncs a real disk. Needs Linux and `strace`.
//!
//! A missing sync has no effect until the power fails, so a test can only find it in the system calls. Such tests are
//! in modules with the name `syncs`. Start at [`trace`].

use std::path::Path;
use std::process::{self, Command};
use std::{env, fs, thread};

/// The environment variable that marks the traced process.
const IS_TRACED: &str = "ABIDE_TEST_IS_TRACED";
/// The traced system calls, as a pattern of `strace`.
const TRACED: &str = "/^(mkdir|rename|unlink|p?write|fsync|fdatasync)";
/// The beginning of the names with which [`note`] gets its text into the trace.
const NOTE: &str = "note: ";

/// Successful system calls in the order of their ends: `mkdir a`, `write a/b`, `sync a/b`, `rename a/b a/c` or
/// `unlink a/c`. Paths are relative to the directory of [`trace`], which is `.` itself.
#[derive(Debug)]
pub struct Calls(Vec<String>);

impl Calls {
    /// All calls and notes.
    pub fn all(&self) -> &[String] {
        &self.0
    }

    /// Checks that the `expected` calls were made in this order, with any others between them. Each can have one `*`,
    /// which matches any text.
    ///
    /// # Panics
    /// If a call is missing.
    #[track_caller]
    pub fn assert_order(&self, expected: &[&str]) {
        let mut rest = self.0.iter();
        for (index, pattern) in expected.iter().enumerate() {
            let is_found = rest.any(|call| matches(pattern, call));
            assert!(is_found, "no '{pattern}' after {:?} in {self:#?}", &expected[..index]);
        }
    }
}

/// Runs `work` in an empty directory, and returns its calls that concern that directory.
///
/// The current test starts again under `strace`, and that process ends after `work`. A test can therefore have only one
/// trace.
///
/// # Panics
/// If `work` panics, or `strace` cannot run.
pub fn trace(work: impl FnOnce(&Path)) -> Calls {
    if env::var_os(IS_TRACED).is_some() {
        work(&env::current_dir().expect("the directory exists"));
        process::exit(0);
    }
    let directory = tempfile::tempdir().expect("cannot create a directory");
    let root = directory.path().canonicalize().expect("the directory exists");
    let log = tempfile::NamedTempFile::new().expect("cannot create a file");
    let output = Command::new("strace")
        .args(["--follow-forks", "--decode-fds", "--successful-only", "--string-limit=0", "--trace", TRACED])
        .arg("--output")
        .arg(log.path())
        .arg(env::current_exe().expect("the test is a program"))
        .args(["--exact", "--nocapture", thread::current().name().expect("a thread has the name of its test")])
        .env(IS_TRACED, "1")
        .current_dir(&root)
        .output()
        .expect("cannot start strace; run `scripts/bootstrap strace`");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = fs::read_to_string(log.path()).expect("strace has written its output");
    Calls(lines.lines().filter_map(|line| parse(line, &root)).collect())
}

/// Adds `text` to the calls, for example to show that a sync precedes the return of a function.
///
/// # Panics
/// If the text is not a valid name of a file, or was noted before.
pub fn note(text: &str) {
    fs::create_dir(format!("{NOTE}{text}")).expect("cannot add a note");
}

/// Turns a line such as `71 fsync(3</tmp/test/a>) = 0` into `sync a`.
fn parse(line: &str, root: &Path) -> Option<String> {
    let (start, arguments) = line.split_once('(')?;
    let name = ["mkdir", "rename", "unlink", "write", "sync"].into_iter().find(|name| start.contains(name))?;
    if let "write" | "sync" = name {
        let path = arguments.split(['<', '>']).nth(1)?;
        return Some(format!("{name} {}", relative(Path::new(path), root)?));
    }
    let quoted = arguments.split('"').skip(1).step_by(2);
    let paths: Option<Vec<_>> = quoted.map(|path| relative(&root.join(path), root)).collect();
    let paths = paths?.join(" ");
    match paths.strip_prefix(NOTE) {
        Some(text) => Some(text.to_owned()),
        None => Some(format!("{name} {paths}")),
    }
}

fn relative(path: &Path, root: &Path) -> Option<String> {
    if path == root {
        return Some(".".to_owned());
    }
    Some(path.strip_prefix(root).ok()?.display().to_string())
}

fn matches(pattern: &str, call: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => call.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => call == pattern,
    }
}

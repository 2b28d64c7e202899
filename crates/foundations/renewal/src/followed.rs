//! The thread that renews the credentials of a process, and the list of their problems.
//!
//! It is a thread of its own, because a read can block for long on a network drive.

use std::sync::{Arc, Once, Weak};
use std::time::Duration;
use std::{fmt, thread};

use parking_lot::Mutex;

/// The pause between two renewals.
const INTERVAL: Duration = Duration::from_secs(2);

static ENTRIES: Mutex<Vec<Entry>> = Mutex::new(Vec::new());

/// What is wrong with the files of a credential.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// What the files are.
    pub name: String,
    /// The defect.
    pub reason: String,
    /// Whether an earlier content was usable, and stays in use until the program ends.
    pub has_former: bool,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, reason, has_former } = self;
        if *has_former {
            write!(f, "cannot use the replacement of {name}, so the former one stays in use: {reason}")
        } else {
            write!(f, "cannot use {name}: {reason}")
        }
    }
}

/// A credential of any type.
pub(crate) trait Followed: Send + Sync {
    fn renew(&self);
    fn problem(&self) -> Option<Problem>;
}

#[derive(Clone)]
struct Entry {
    credential: Weak<dyn Followed>,
    report: fn(&Problem),
}

/// The problems of all followed credentials of this process, each once.
pub fn problems() -> Vec<Problem> {
    let mut problems = Vec::from_iter(entries().iter().filter_map(|entry| entry.credential.upgrade()?.problem()));
    problems.sort();
    problems.dedup();
    problems
}

/// Follows a credential until it is dropped.
pub(crate) fn add(credential: &Arc<dyn Followed>, report: fn(&Problem)) {
    static THREAD: Once = Once::new();
    ENTRIES.lock().push(Entry { credential: Arc::downgrade(credential), report });
    THREAD.call_once(|| {
        let thread = thread::Builder::new().name("renewal".to_owned());
        thread.spawn(follow).expect("a program that cannot start a thread cannot work");
    });
}

fn entries() -> Vec<Entry> {
    let mut entries = ENTRIES.lock();
    entries.retain(|entry| entry.credential.strong_count() > 0);
    entries.clone()
}

/// Reports each problem once, because a file can stay broken for long.
fn follow() {
    let mut reported = Vec::new();
    loop {
        thread::sleep(INTERVAL);
        let mut current = Vec::new();
        for Entry { credential, report } in entries() {
            let Some(credential) = credential.upgrade() else {
                continue;
            };
            credential.renew();
            if let Some(problem) = credential.problem().filter(|problem| !current.contains(problem)) {
                if !reported.contains(&problem) {
                    report(&problem);
                }
                current.push(problem);
            }
        }
        reported = current;
    }
}

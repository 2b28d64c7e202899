//! Runs the tasks of a log server on the thread of the test, one at a time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::rc::{Rc, Weak};
use std::task::{Context, Waker};

use abide_clock::simulated::Simulated;
use abide_log::{BoxFuture, ReadReply};
use parking_lot::Mutex;

use crate::{Join, Threads};

pub const WRITER: &str = "log-writer";
pub const FILES: &str = "log-files";
pub const RECLAIMER: &str = "log-reclaim";

/// The tasks that have not ended, by name.
#[derive(Default)]
pub struct Tasks(Mutex<BTreeMap<&'static str, BoxFuture<'static, ()>>>);

impl Tasks {
    /// Runs a task until it waits.
    pub fn resume(&self, name: &'static str) {
        let task = self.0.lock().remove(name);
        if let Some(mut task) = task
            && task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
        {
            self.0.lock().insert(name, task);
        }
    }

    pub fn abort_all(&self) {
        self.0.lock().clear();
    }
}

impl Threads for Tasks {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> io::Result<Box<dyn Join>> {
        self.0.lock().insert(name, task);
        Ok(Box::new(Detached))
    }

    fn read(&self, read: Box<dyn FnOnce() -> ReadReply + Send>) -> BoxFuture<'static, Option<ReadReply>> {
        Box::pin(ready(Some(read())))
    }
}

struct Detached;

impl Join for Detached {}

/// Returns the simulated clock that the servers of this thread share.
pub fn shared_clock() -> Rc<Simulated> {
    thread_local! {
        static CLOCK: RefCell<Weak<Simulated>> = RefCell::default();
    }
    let clock = CLOCK.with_borrow(Weak::upgrade).unwrap_or_else(|| Rc::new(Simulated::begin()));
    CLOCK.set(Rc::downgrade(&clock));
    clock
}

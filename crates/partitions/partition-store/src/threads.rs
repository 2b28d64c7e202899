//! Threads for work that waits for the disk, each with its own queue.

use std::io;
use std::sync::mpsc;
use std::thread;

/// Work for one of the threads.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// The queues of some threads, which end when the queues are dropped.
pub(crate) struct Threads(Vec<mpsc::Sender<Job>>);

impl Threads {
    pub fn start(name: &str, count: usize) -> io::Result<Self> {
        let mut queues = Vec::new();
        for _ in 0..count {
            let (queue, jobs) = mpsc::channel::<Job>();
            let thread = thread::Builder::new().name(name.to_owned());
            thread.spawn(move || jobs.into_iter().for_each(|job| job()))?;
            queues.push(queue);
        }
        Ok(Self(queues))
    }

    /// Queues a job, which must not panic. Jobs with the same `key` run in order. Without threads, the caller runs it.
    pub fn run(&self, key: usize, job: Job) {
        match key.checked_rem(self.0.len()) {
            Some(index) => self.0[index].send(job).expect("a thread lives as long as its queue"),
            None => job(),
        }
    }
}

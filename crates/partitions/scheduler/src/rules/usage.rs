//! Measures how many starts and concurrent attempts of a subject a leader has used recently. The leader asks the keeper
//! for a standing grant of twice that. Start at [`Usage::expected`].

use std::time::Duration;

use abide_clock::Instant;

use crate::keeper::{LEASES, Standing};

/// The usage in two consecutive periods.
#[derive(Debug, Clone)]
pub(super) struct Usage {
    /// The length of a period, which is the lease of the last grant.
    pub(super) lease: Duration,
    /// When the current period began.
    since: Instant,
    current: Period,
    previous: Period,
}

#[derive(Debug, Clone, Copy, Default)]
struct Period {
    starts: u32,
    /// The most attempts that ran at once. 0 if none has started or ended.
    running: u32,
}

impl Usage {
    pub(super) fn new(now: Instant) -> Self {
        Self { lease: LEASES.start, since: now, current: Period::default(), previous: Period::default() }
    }

    /// Counts the start of an attempt if `starts` is 1, or its end if `starts` is 0. `running` includes that attempt.
    pub(super) fn count(&mut self, starts: u32, running: u32, now: Instant) {
        if self.since + self.lease <= now {
            self.previous = self.recent(now);
            self.since = now;
            self.current = Period::default();
        }
        self.current.starts = self.current.starts.saturating_add(starts);
        self.current.running = self.current.running.max(running);
    }

    /// The standing grant to ask for while `busy` attempts run or wait. `None` if the leader is idle or has used
    /// nothing recently, so that it gives its grant up.
    pub(super) fn expected(&self, busy: u32, now: Instant) -> Option<Standing> {
        let recent = self.recent(now);
        (busy > 0 && recent.running > 0).then(|| Standing {
            starts: recent.starts.saturating_mul(2),
            running: recent.running.max(busy).saturating_mul(2),
        })
    }

    /// The time from which no usage counts as recent. `None` if nothing was used.
    pub(super) fn forgotten_at(&self) -> Option<Instant> {
        (self.current.running > 0).then(|| self.since + 2 * self.lease)
    }

    fn recent(&self, now: Instant) -> Period {
        if now < self.since + self.lease {
            Period {
                starts: self.current.starts.max(self.previous.starts),
                running: self.current.running.max(self.previous.running),
            }
        } else if now < self.since + 2 * self.lease {
            self.current
        } else {
            Period::default()
        }
    }
}

//! Whether a restored cluster begins paused. Start at [`Choice::is_paused`].
//!
//! Neither answer can be the default. A test that resumes calls the services of production, and a replacement that
//! stays paused prolongs the outage.

use abide_terminal::{can_ask, note, prompt};

use crate::failure::Failure;

/// The flags of a restore. At most one is set.
#[derive(Clone, Copy)]
pub(crate) struct Choice {
    pub(crate) paused: bool,
    pub(crate) resume: bool,
}

impl Choice {
    /// Without a flag, asks on a terminal. `yes` skips all questions, and does not answer this one.
    pub(crate) fn is_paused(self, yes: bool) -> Result<bool, Failure> {
        if self.paused || self.resume {
            return Ok(self.paused);
        }
        let answer = if !yes && can_ask() { ask() } else { None };
        answer.ok_or_else(|| Failure::Operation {
            detail: "cannot restore a backup without `--paused` or `--resume`".to_owned(),
            hint: "add `--resume` to replace a cluster that has stopped, or `--paused` for a cluster that calls no \
                   service until you resume it"
                .to_owned(),
            misused: true,
        })
    }
}

fn ask() -> Option<bool> {
    note!("The backup has the services and consumer groups of the old cluster. Choose how the new one begins:");
    note!("  paused: it contacts none of them until you resume it, as for a test");
    note!("  resume: it contacts them at once, and replaces the old cluster");
    loop {
        match prompt("Type paused or resume:")?.trim_start_matches('-') {
            "paused" => return Some(true),
            "resume" => return Some(false),
            _ => {}
        }
    }
}

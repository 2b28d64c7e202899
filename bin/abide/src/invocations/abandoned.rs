//! The stuck calls whose callers have awaited them and have stopped waiting. Start at [`Abandoned`].
//!
//! For example, a sale has timed out on its paused printer, and has refunded. A resume would still print the ticket.

use std::collections::BTreeSet;

use abide_admin_types::plans::{LeftOut, Selected};
use abide_terminal::{count, one_line};

/// The most invocations that are listed.
const LISTED_MAX: usize = 10;
/// A message contains a key, which can be long.
const MESSAGE_CHARS_MAX: usize = 400;

/// What a command does with the abandoned invocations among its matches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Abandoned {
    #[default]
    Included,
    Skipped,
    Only,
}

impl Abandoned {
    /// Changes the invocations that a page of a plan has selected. `found` are its abandoned calls.
    pub(super) fn select(self, selected: &mut Vec<Selected>, found: &[LeftOut]) {
        match self {
            Self::Included => {}
            Self::Skipped => {
                // A call that waits for a key would start when its holder has ended.
                let skipped: BTreeSet<_> = found.iter().map(|call| call.behind.as_ref().unwrap_or(&call.id)).collect();
                selected.retain(|selected| !skipped.contains(&selected.id));
            }
            Self::Only => {
                let waiting_first =
                    |call: &LeftOut| Selected { id: call.id.clone(), rank: call.behind.is_none().into() };
                *selected = found.iter().map(waiting_first).collect();
            }
        }
    }

    /// Lists the skipped invocations. `selection` and `target` are the options of the commands that it advises.
    pub(super) fn lines(self, found: &[LeftOut], selection: &str, target: &str) -> Vec<String> {
        let Some(first) = found.first().filter(|_| self == Self::Skipped) else {
            return Vec::new();
        };
        let invocations = count(found.len(), "invocation");
        let mut lines = vec![format!("skipped {invocations} that a caller may no longer wait for:")];
        let listed = found.iter().take(LISTED_MAX);
        lines.extend(listed.map(|call| format!("  {}: {}", call.id, one_line(&call.message, MESSAGE_CHARS_MAX))));
        lines.extend((found.len() > LISTED_MAX).then(|| format!("  and {} more", found.len() - LISTED_MAX)));
        if found.iter().any(|call| call.behind.is_some()) {
            lines.push(
                "Some wait for a key, so its holder is skipped too. Repeat this command after a cancellation."
                    .to_owned(),
            );
        }
        lines.push(format!("Is their work still wanted? See one: abide invocations show {}{target}", first.id));
        lines.push("  yes, resume them: repeat this command with `--include-abandoned`".to_owned());
        lines.push(format!("  no, cancel them:  abide invocations cancel {selection} --abandoned{target}"));
        lines
    }
}

//! Shows the plan of a change and asks for confirmation. Start at [`confirm`].

pub(crate) use abide_terminal::Answer;

use crate::failure::Failure;

/// Prints the plan and asks for confirmation, unless `yes` is set.
pub(crate) fn confirm(plan: &[String], answer: &Answer, yes: bool) -> Result<(), Failure> {
    if abide_terminal::confirm(plan, answer, yes) { Ok(()) } else { Err(Failure::NotConfirmed) }
}

//! Shows the plan of a change and asks for confirmation. Start at [`confirm`].

use abide_rpc::proto::operations::Plan;
pub(crate) use abide_terminal::Answer;

use crate::failure::Failure;

/// Prints the plan and asks for confirmation, unless `yes` is set.
pub(crate) fn confirm(plan: &[String], answer: &Answer, yes: bool) -> Result<(), Failure> {
    if abide_terminal::confirm(plan, answer, yes) { Ok(()) } else { Err(Failure::NotConfirmed) }
}

/// The plan to send with a change, so that the node refuses further warnings. `--yes` accepts any plan.
pub(crate) fn confirmed(lines: &[String], yes: bool) -> Option<Plan> {
    (!yes).then(|| Plan { lines: lines.to_vec(), nothing_to_do: false })
}

//! Reports that the handler which is told of incidents does not work. It cannot be told of that itself.

use abide_metadata::{IncidentHandler, View, keys};
use abide_rpc::proto::cluster::Problem;

use super::report::{Report, Severity};

pub(crate) fn problems(view: &View) -> Vec<Problem> {
    let mut report = Report::default();
    let stored = view.raw(keys::INCIDENT_HANDLER);
    let stored = stored.and_then(|stored| IncidentHandler::from_json(&stored.value).ok()?);
    if let Some(handler) = stored
        && let Some(cause) = &handler.problem
    {
        let target = handler.target();
        let message = format!("incidents may go unnoticed, because their handler {target} fails: {cause}");
        let advice = "run `abide incidents` and repair that handler, or set another one with `abide incidents notify`";
        report.add(Severity::Warning, "incident-handler-failing", vec![target], message, advice).with("cause", cause);
    }
    report.into_problems()
}

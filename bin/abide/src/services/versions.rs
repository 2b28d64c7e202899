//! `abide services versions`: shows which code versions the handlers must still support. Start at [`count`].

use abide_terminal::{json_lines, table};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::listing::all;
use crate::failure::Failure;
use crate::server::{Server, quote};

/// The invocations of one service that began with one version.
#[derive(Default, Serialize, Deserialize)]
struct Counts {
    service: String,
    code_version: u32,
    /// Whether new invocations get this version.
    #[serde(default)]
    registered: bool,
    unfinished: u64,
    /// The failed invocations whose journals are retained. A repair replays these journals.
    failed: u64,
    /// The other retained journals, which a restart from a step replays.
    succeeded: u64,
}

/// Counts for one service or for all. An invocation without a version counts for version 1, as its handler sees it.
pub(super) async fn count(server: &Server, service: Option<&str>, json: bool) -> Result<String, Failure> {
    // The switch to a new version during the count must not make the old one look unused.
    let services = all(server).await?;
    let mut rows: Vec<Counts> = server.rows(&query(service)).await?;
    for current in services.into_iter().filter(|current| service.is_none_or(|name| current.name == name)) {
        let code_version = current.code_version.unwrap_or(1);
        match rows.iter_mut().find(|row| row.service == current.name && row.code_version == code_version) {
            Some(row) => row.registered = true,
            None => rows.push(Counts { service: current.name, code_version, registered: true, ..Counts::default() }),
        }
    }
    rows.sort_by_key(|row| (row.service.clone(), row.code_version));
    if json {
        return Ok(json_lines(rows.iter().map(|row| json!(row))));
    }
    let cells = rows.into_iter().map(|row| {
        let registered = if row.registered { "yes" } else { "no" };
        vec![
            row.service,
            row.code_version.to_string(),
            registered.to_owned(),
            row.unfinished.to_string(),
            row.failed.to_string(),
            row.succeeded.to_string(),
        ]
    });
    Ok(table(&["SERVICE", "VERSION", "REGISTERED", "UNFINISHED", "FAILED", "SUCCEEDED"], cells))
}

/// Skips the invocations that are not pinned, such as delayed calls. They get their version when they begin.
fn query(service: Option<&str>) -> String {
    let of_service = service.map(|name| format!("and target_service_name = {}", quote(name))).unwrap_or_default();
    format!(
        "select target_service_name as service, coalesce(code_version, 1) as code_version, \
         count(case when status <> 'completed' then 1 end) as unfinished, \
         count(case when completion_result = 'failure' then 1 end) as failed, \
         count(case when completion_result = 'success' then 1 end) as succeeded \
         from sys_invocation where pinned_deployment_id is not null and journal_size > 0 {of_service} group by 1, 2"
    )
}

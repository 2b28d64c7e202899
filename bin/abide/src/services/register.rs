//! `abide services register`. Start at [`register`].

use std::time::Duration;

use abide_admin_types::deployments::RegisterDeploymentResponse;
use abide_admin_types::error::ErrorCode;
use abide_admin_types::services::ServiceMetadata;
use abide_input::duration;
use abide_terminal::{json_lines, note};
use reqwest::{Method, Response, StatusCode};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};

use super::listing::{all, overview};
use crate::cli::{Register, ServiceVersion};
use crate::failure::Failure;
use crate::json::WithJson;
use crate::server::{Server, decode, route};

/// How long the command waits for the expected version. That is twice the default grace period of Kubernetes.
const VERSION_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two discoveries in that time.
const VERSION_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn register(server: &Server, options: &Register, json: bool) -> Result<String, Failure> {
    let mut body = request_body(options)?;
    let settings = settings(options);
    for (field, value) in &settings {
        body[field] = value.clone();
    }
    let before = all(server).await?;
    let response = post(server, &mut body).await.map_err(|failure| advise(failure, &options.url))?;
    let is_known = response.status() == StatusCode::OK && !options.force;
    let mut registered: WithJson<RegisterDeploymentResponse> = decode(response).await?;
    if is_known && !settings.is_empty() {
        let path = route(&["deployments", &registered.body.id]);
        server.admin_with(Method::PATCH, &path, Some(&settings)).await?;
        note!("the URL is registered already, so only its settings are updated");
        // The notes in the first response describe the former settings.
        registered = decode(post(server, &mut body).await?).await?;
    } else if is_known {
        note!("the URL is registered already; use `--force` to discover its services again");
    }
    for info in &registered.body.info {
        note!("warning: {}", info.message);
    }
    let RegisterDeploymentResponse { id, services, .. } = &registered.body;
    let former = |service: &ServiceMetadata| before.iter().find(|earlier| earlier.name == service.name);
    if is_known && services.iter().any(|service| former(service).is_none_or(|earlier| earlier.deployment_id != *id)) {
        note!("the traffic has not changed; run `abide deployments promote {id}` to send new invocations there");
    } else if options.standby && !is_known {
        note!(
            "the deployment is on standby; if you want to release it, run `abide deployments check {id}`, \
             and then `promote` or `ramp`"
        );
    }
    Ok(if json { json_lines([registered.json]) } else { overview(services) })
}

/// The request without the settings.
fn request_body(options: &Register) -> Result<Value, Failure> {
    // With `keep_omitted`, a replaced deployment keeps its headers, its labels and its authentication.
    let mut body = json!({ "uri": options.url, "force": options.force, "standby": options.standby, "keep_omitted": options.force });
    for (field, versions) in [("code_versions", &options.code_version), ("expected_versions", &options.expect_version)]
    {
        for ServiceVersion { service, version } in versions {
            let entry = &mut body[field][service];
            if !entry.is_null() && *entry != *version {
                return Err(Failure::Usage {
                    message: format!("the versions {entry} and {version} apply to the same service"),
                    hint: "name each service once, such as Order=2".to_owned(),
                });
            }
            *entry = json!(version);
        }
    }
    Ok(body)
}

/// The fields that also change a registered deployment without `--force`.
fn settings(options: &Register) -> Map<String, Value> {
    let mut settings = Map::new();
    if options.stream || options.no_stream {
        settings.insert("stream".to_owned(), options.stream.into());
    }
    if let Some(limit) = options.request_limit {
        settings.insert("request_limit".to_owned(), duration::format(limit).into());
    }
    settings
}

/// Sends the registration, and repeats it until a process with the expected version answers. The server opens a new
/// connection for each discovery, so a load balancer can choose another process each time.
async fn post(server: &Server, body: &mut Value) -> Result<Response, Failure> {
    let deadline = Instant::now() + VERSION_TIMEOUT;
    let expects_version = !body["expected_versions"].is_null();
    let mut is_waiting = false;
    loop {
        let failure = match server.admin(Method::POST, "/deployments", Some(body)).await {
            Ok(response) => return Ok(response),
            Err(failure) => failure,
        };
        if failure.lacks_http_2() && body["use_http_11"].is_null() {
            note!("the service does not support HTTP/2, so it is registered with HTTP/1.1");
            body["use_http_11"] = true.into();
            continue;
        }
        // The old process can stop before the new one listens.
        let is_in_gap = failure.has_code(ErrorCode::EndpointUnreachable) || failure.has_code(ErrorCode::EndpointFailed);
        let is_in_rollout = failure.has_code(ErrorCode::UnexpectedCodeVersion) || (expects_version && is_in_gap);
        if !is_in_rollout {
            return Err(failure);
        }
        if Instant::now() >= deadline {
            let hint = "check that the rollout has finished, and `abide.version` in the metadata of the service; \
                for services with different versions, repeat `--expect-version SERVICE=N`";
            return Err(failure.advise(409, hint));
        }
        if !is_waiting {
            note!("{failure}; trying again for up to {}", duration::format(VERSION_TIMEOUT));
            is_waiting = true;
        }
        sleep(VERSION_INTERVAL).await;
    }
}

/// Adds a hint to a failed registration of `url`. If the endpoint has answered, the error already says what is wrong.
fn advise(failure: Failure, url: &str) -> Failure {
    let runners = abide_input::address::runners_at(url).and_then(Result::ok);
    let hint = match (url.strip_prefix("registry://"), runners) {
        (Some(name), _) => {
            format!("check that an instance runs, for example with `abide run --service {name} -- node app.js`")
        }
        (_, Some(name)) => {
            format!("check `abide runners`, or start a runner with `abide run --connect {name} -- node app.js`")
        }
        _ if failure.has_code(ErrorCode::EndpointUnreachable) => "check that the service runs and that the server can \
            reach this URL; in a container, `localhost` is the container itself"
            .to_owned(),
        _ => return failure,
    };
    failure.advise(500, hint)
}

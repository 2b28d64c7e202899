//! `abide streams`: enables, lists and follows streams.

use std::time::Duration;

use abide_admin_types::Time;
use abide_admin_types::services::ServiceMetadata;
use abide_admin_types::streams::StreamMessages;
use abide_terminal::{escape, json_lines, note, or_dash, size, table};
use abide_types::content_type::is_same_type;
use percent_encoding::percent_decode_str;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::{Follow, Streams, StreamsCommand};
use crate::failure::Failure;
use crate::format::ago;
use crate::format::{limit_clause, limit_of_list};
use crate::json::WithJson;
use crate::server::{Server, decode, parameters, quote, route};
use crate::services::check_names;

const LIMIT_DEFAULT: usize = 100;
/// A reader that has lost its server tries again after this pause, for this many times.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);
const RECONNECTS_MAX: u32 = 120;

#[derive(Deserialize)]
struct Listed {
    scope: Option<String>,
    path: String,
    messages: u64,
    size: u64,
    closed: bool,
    modified_at: Time,
}

/// Runs `abide streams`. `follow` prints while it runs.
pub(crate) async fn run(server: &Server, options: &Streams, json: bool) -> Result<String, Failure> {
    match &options.command {
        None => list(server, [None, None], limit_of_list(None, LIMIT_DEFAULT, json), json).await,
        Some(StreamsCommand::List { service, key, limit }) => {
            list(server, [service.as_deref(), key.as_deref()], limit_of_list(*limit, LIMIT_DEFAULT, json), json).await
        }
        Some(StreamsCommand::Follow(options)) => follow(server, options, json).await.map(|()| String::new()),
        Some(StreamsCommand::Enable { service, retention, size_limit }) => {
            let body = json!({ "streams": true, "stream_retention": retention, "stream_size_limit": size_limit });
            configure(server, service, &body, json).await
        }
        Some(StreamsCommand::Disable { service }) => {
            configure(server, service, &json!({ "streams": false }), json).await
        }
    }
}

async fn configure(server: &Server, service: &str, body: &Value, json: bool) -> Result<String, Failure> {
    let response = server.admin(Method::PATCH, &route(&["services", service]), Some(body)).await;
    let response = response.map_err(|failure| failure.advise(404, "run `abide services` to see all services"))?;
    let changed: WithJson<ServiceMetadata> = decode(response).await?;
    let ServiceMetadata { stream_retention, stream_size_limit, .. } = changed.body;
    Ok(match stream_retention.zip(stream_size_limit) {
        _ if json => json_lines([changed.json]),
        Some((retention, limit)) => {
            let retention = if retention == "0s" { "forever".to_owned() } else { retention };
            let limit = if limit == 0 { "none".to_owned() } else { size(limit) };
            table(&["SERVICE", "RETENTION", "SIZE LIMIT"], [vec![service.to_owned(), retention, limit]])
        }
        None => String::new(),
    })
}

async fn list(
    server: &Server,
    [service, key]: [Option<&str>; 2],
    limit: Option<usize>,
    json: bool,
) -> Result<String, Failure> {
    check_names(server, service, None).await?;
    let conditions = [("service_name", service), ("service_key", key)];
    let conditions = conditions
        .map(|(column, value)| value.map(|value| format!(" and {column} = {}", quote(value))).unwrap_or_default());
    let query = format!(
        "select * from sys_stream where true{} order by modified_at desc, path{}",
        conditions.concat(),
        limit_clause(limit)
    );
    let rows: Vec<WithJson<Listed>> = server.rows(&query).await?;
    if Some(rows.len()) == limit {
        note!("there may be more streams; raise `--limit` to see them");
    }
    if json {
        return Ok(json_lines(rows.into_iter().map(|row| row.json)));
    }
    if rows.is_empty() {
        note!("there are no such streams; a service needs `abide streams enable SERVICE` before it can have any");
        return Ok(String::new());
    }
    let rows = rows.into_iter().map(|WithJson { body: stream, .. }| {
        let state = if stream.closed { "closed" } else { "open" };
        vec![
            readable(stream.path),
            or_dash(stream.scope),
            state.to_owned(),
            stream.messages.to_string(),
            size(stream.size),
            ago(stream.modified_at.0),
        ]
    });
    Ok(table(&["STREAM", "SCOPE", "STATE", "MESSAGES", "SIZE", "CHANGED"], rows))
}

/// Decodes a path as far as `follow` still accepts it: `%` and the slashes of a key remain encoded, and so does a path
/// with control characters.
fn readable(path: String) -> String {
    let protected = path.replace("%25", "%2525").replace("%2F", "%252F");
    let decoded = percent_decode_str(&protected).decode_utf8_lossy().into_owned();
    if decoded.contains(char::is_control) || escape(&decoded) != decoded.as_str() { path } else { decoded }
}

async fn follow(server: &Server, options: &Follow, json: bool) -> Result<(), Failure> {
    let mut offset = None::<String>;
    let mut reconnects = 0;
    loop {
        let selection =
            [("path", Some(&*options.path)), ("scope", options.scope.as_deref()), ("offset", offset.as_deref())];
        let page: StreamMessages = match server.get(&format!("/api/v1/stream-messages{}", parameters(&selection))).await
        {
            Ok(page) => page,
            Err(failure)
                if offset.is_some()
                    && reconnects < RECONNECTS_MAX
                    && (failure.has_status(503)
                        || matches!(failure, Failure::Unreachable { .. } | Failure::Response { .. })) =>
            {
                reconnects += 1;
                tokio::time::sleep(RECONNECT_AFTER).await;
                continue;
            }
            Err(failure) => {
                return Err(failure.advise(404, "run `abide streams` to see all streams"));
            }
        };
        // A closed pipe, as with `head`, ends the command at its next message.
        let is_read = abide_terminal::piece(&lines(&page, json)).map_err(Failure::Output)?;
        if !is_read || page.is_closed || options.no_wait && page.is_up_to_date {
            return Ok(());
        }
        offset = Some(page.next_offset);
        reconnects = 0;
    }
}

/// One line for each message, or the lines of a text.
fn lines(page: &StreamMessages, json: bool) -> String {
    let is_json = is_same_type(&page.content_type, "application/json");
    let line = |message: &String| match (is_json, json) {
        // JSON has these characters only between its values.
        (true, _) => message.replace(['\r', '\n', '\t'], " ") + "\n",
        (false, true) if page.is_base64 => json!({ "base64": message }).to_string() + "\n",
        (false, true) => json!({ "text": message }).to_string() + "\n",
        (false, false) if page.is_base64 => format!("base64:{message}\n"),
        (false, false) => format!("{}\n", escape(message.strip_suffix('\n').unwrap_or(message))),
    };
    page.messages.iter().map(line).collect()
}

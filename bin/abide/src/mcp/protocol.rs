//! The messages of the Model Context Protocol.
//!
//! Clients of version 2026-07-28 send their version with each request. Older ones begin with `initialize`. Start at
//! [`answer`].

use serde::Deserialize;
use serde_json::{Value, json};

use super::tools::{Texts, Toolbox};

/// The version without a handshake.
const MODERN: &str = "2026-07-28";
/// Versions with a handshake, the newest first.
const LEGACY: [&str; 4] = ["2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];

const VERSION_KEY: &str = "io.modelcontextprotocol/protocolVersion";
const SERVER_KEY: &str = "io.modelcontextprotocol/serverInfo";
/// How long clients may use the list of tools. It never changes while this program runs.
const TTL_MS: u32 = 3_600_000;
const INSTRUCTIONS: &str = "Inspects and controls a server of Abide, a durable execution engine. \
    Invocations are calls of handlers whose steps are stored in a journal. To find out why something does not \
    progress, start with list_invocations and explain_invocation.";

const PARSE_ERROR: i32 = -32700;
const INVALID_REQUEST: i32 = -32600;
const METHOD_NOT_FOUND: i32 = -32601;
const INVALID_PARAMS: i32 = -32602;
const UNSUPPORTED_VERSION: i32 = -32022;

/// A message of the client.
#[derive(Debug)]
pub(super) enum Message {
    Request(Request),
    /// The client no longer needs the reply to this request.
    Cancelled {
        id: Value,
    },
    /// A notification that needs no action, or a response.
    Other,
}

/// A message that needs a reply.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) id: Value,
    method: String,
    params: Value,
    texts: Texts,
}

/// The reply to a request.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) id: Value,
    result: Result<Value, ProtocolError>,
}

/// Why a request has no result.
#[derive(Debug)]
struct ProtocolError {
    code: i32,
    message: String,
    data: Option<Value>,
}

impl ProtocolError {
    fn new(code: i32, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), data: None }
    }
}

impl From<&Reply> for Value {
    fn from(reply: &Reply) -> Value {
        match &reply.result {
            Ok(result) => json!({ "jsonrpc": "2.0", "id": reply.id, "result": result }),
            Err(ProtocolError { code, message, data }) => {
                let mut error = json!({ "code": code, "message": message });
                if let Some(data) = data {
                    error["data"] = data.clone();
                }
                json!({ "jsonrpc": "2.0", "id": reply.id, "error": error })
            }
        }
    }
}

/// Parses one line.
pub(super) fn parse(line: &str) -> Result<Message, Reply> {
    #[derive(Deserialize)]
    struct Raw {
        id: Option<Value>,
        method: Option<String>,
        #[serde(default)]
        params: Value,
    }
    let fail = |code, message: String| Reply { id: Value::Null, result: Err(ProtocolError::new(code, message)) };
    let value: Value = serde_json::from_str(line).map_err(|error| fail(PARSE_ERROR, error.to_string()))?;
    let Raw { id, method, params } =
        serde_json::from_value(value).map_err(|error| fail(INVALID_REQUEST, error.to_string()))?;
    Ok(match (id, method) {
        (Some(id), Some(method)) => Message::Request(Request { id, method, params, texts: argument_texts(line) }),
        (None, Some(method)) if method == "notifications/cancelled" => {
            Message::Cancelled { id: params["requestId"].clone() }
        }
        _ => Message::Other,
    })
}

fn argument_texts(line: &str) -> Texts {
    let member = |json: &str, name: &str| serde_json::from_str::<Texts>(json).ok()?.remove(name);
    let arguments = member(line, "params").and_then(|params| member(params.get(), "arguments"));
    arguments.and_then(|arguments| serde_json::from_str(arguments.get()).ok()).unwrap_or_default()
}

/// Carries out a request.
pub(super) async fn answer(request: Request, toolbox: &Toolbox) -> Reply {
    let Request { id, method, params, texts } = request;
    let result = match params["_meta"][VERSION_KEY].as_str() {
        None => result(&method, &params, &texts, toolbox, false).await,
        Some(MODERN) => result(&method, &params, &texts, toolbox, true).await.map(complete),
        Some(requested) => Err(ProtocolError {
            code: UNSUPPORTED_VERSION,
            message: format!("unsupported protocol version '{requested}'"),
            data: Some(json!({ "supported": versions(), "requested": requested })),
        }),
    };
    Reply { id, result }
}

async fn result(
    method: &str,
    params: &Value,
    texts: &Texts,
    toolbox: &Toolbox,
    modern: bool,
) -> Result<Value, ProtocolError> {
    match method {
        "initialize" => Ok(initialize(params)),
        "server/discover" => Ok(cacheable(json!({
            "supportedVersions": versions(),
            "capabilities": { "tools": {} },
            "instructions": INSTRUCTIONS,
        }))),
        "ping" => Ok(json!({})),
        "tools/list" => {
            let tools = json!({ "tools": toolbox.list() });
            Ok(if modern { cacheable(tools) } else { tools })
        }
        "tools/call" => {
            let name = params["name"].as_str().unwrap_or_default();
            let (called, notes) = abide_terminal::with_notes(toolbox.call(name, &params["arguments"], texts)).await;
            let (text, is_error) = match called {
                Some(Ok(text)) => (text, false),
                Some(Err(text)) => (text, true),
                None => {
                    let message = format!("unknown tool '{name}'");
                    return Err(ProtocolError::new(INVALID_PARAMS, message));
                }
            };
            // An assistant does not see stderr, where commands say that a result is incomplete.
            let texts = std::iter::once(text).chain(notes);
            let content: Vec<_> = texts.map(|text| json!({ "type": "text", "text": text })).collect();
            Ok(json!({ "content": content, "isError": is_error }))
        }
        _ => Err(ProtocolError::new(METHOD_NOT_FOUND, format!("unknown method '{method}'"))),
    }
}

fn initialize(params: &Value) -> Value {
    let requested = params["protocolVersion"].as_str().unwrap_or_default();
    let version = LEGACY.iter().find(|version| **version == requested);
    json!({
        "protocolVersion": version.unwrap_or(&LEGACY[0]),
        "capabilities": { "tools": {} },
        "serverInfo": server_info(),
        "instructions": INSTRUCTIONS,
    })
}

fn server_info() -> Value {
    json!({ "name": "abide", "version": env!("CARGO_PKG_VERSION") })
}

fn versions() -> Vec<&'static str> {
    [&[MODERN], &LEGACY[..]].concat()
}

fn cacheable(mut result: Value) -> Value {
    result["ttlMs"] = json!(TTL_MS);
    // The tools depend on the options of this program.
    result["cacheScope"] = json!("private");
    result
}

/// Adds what each result must have without a handshake.
fn complete(mut result: Value) -> Value {
    result["resultType"] = json!("complete");
    result["_meta"] = json!({ SERVER_KEY: server_info() });
    result
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::cli::Target;
    use crate::server::Server;

    async fn reply(method: &str, params: Value) -> Value {
        #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let url = "http://127.0.0.1:1".to_owned();
        let target = Target { admin: url.clone(), ingress: url, token: None, cacert: None };
        let toolbox = Toolbox { server: Server::new(&target).unwrap(), target, allow_changes: false };
        let line = json!({ "id": 1, "method": method, "params": params }).to_string();
        let Message::Request(request) = parse(&line).unwrap() else {
            panic!("not a request: {line}");
        };
        Value::from(&answer(request, &toolbox).await)
    }

    #[tokio::test]
    async fn a_client_with_a_newer_version_is_told_the_supported_ones() {
        let meta = json!({ "_meta": { VERSION_KEY: "2030-01-01" } });
        let reply = reply("tools/list", meta).await;
        assert_eq!(reply["error"]["code"], UNSUPPORTED_VERSION);
        assert_eq!(reply["error"]["data"]["supported"][0], MODERN);
    }

    #[tokio::test]
    async fn a_handshake_selects_a_version_with_a_handshake() {
        for (requested, selected) in [("2025-03-26", "2025-03-26"), (MODERN, LEGACY[0]), ("", LEGACY[0])] {
            let reply = reply("initialize", json!({ "protocolVersion": requested })).await;
            assert_eq!(reply["result"]["protocolVersion"], selected);
            assert_eq!(reply["result"].get("resultType"), None);
        }
    }

    #[test]
    fn invalid_messages_get_an_error_without_an_id() {
        for (line, code) in [("{", PARSE_ERROR), ("[]", INVALID_REQUEST)] {
            let reply = Value::from(&parse(line).unwrap_err());
            assert_eq!(reply["error"]["code"], code, "{line}");
            assert_eq!(reply["id"], Value::Null);
        }
    }
}

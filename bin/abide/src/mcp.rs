//! `abide mcp`: offers commands as tools to AI assistants, over the Model Context Protocol.
//!
//! A client starts this program, and exchanges messages with it over stdin and stdout. The crate `rmcp` speaks the
//! protocol. Start at [`run`]. [`tools`] has the tools, [`arguments`] their input and [`page`] their output.

mod arguments;
mod handler;
mod page;
mod tools;

use std::io;

use rmcp::ServiceExt as _;
use rmcp::service::ServerInitializeError;
use tokio::io::{AsyncRead, AsyncWrite};

use self::tools::Toolbox;
use crate::cli::Target;
use crate::failure::Failure;
use crate::server::Server;

/// How many bytes of the client's messages can wait for `rmcp`.
const BUFFER_SIZE: usize = 64 * 1024;

/// Serves a client until it closes stdin.
pub(crate) async fn run(server: &Server, target: &Target, allow_changes: bool) -> Result<(), Failure> {
    let toolbox = Toolbox { server: server.clone(), target: target.clone(), allow_changes };
    serve(toolbox, tokio::io::stdin(), tokio::io::stdout()).await.map_err(Failure::Input)
}

async fn serve(
    toolbox: Toolbox,
    input: impl AsyncRead + Unpin,
    output: impl AsyncWrite + Send + Unpin + 'static,
) -> io::Result<()> {
    let (writer, reader) = tokio::io::duplex(BUFFER_SIZE);
    let session = async {
        match toolbox.serve((reader, output)).await {
            Ok(session) => session.waiting().await.map(drop).map_err(io::Error::other),
            // A client may only ask for the versions of the protocol, and then leave.
            Err(ServerInitializeError::ConnectionClosed(_)) => Ok(()),
            Err(error) => Err(io::Error::other(error)),
        }
    };
    tokio::try_join!(arguments::forward(input, writer), session).map(drop)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::{Value, json};
    use tokio::io::AsyncReadExt as _;

    use super::*;

    const WITHOUT_HANDSHAKE: &str = "2026-07-28";
    const WITH_HANDSHAKE: [&str; 4] = ["2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];

    /// Sends one request, closes the input and returns the reply.
    async fn reply(method: &str, params: Value) -> Value {
        #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let url = "http://127.0.0.1:1".to_owned();
        let target = Target { admin: url.clone(), ingress: url, token: None, cacert: None };
        let toolbox = Toolbox { server: Server::new(&target).unwrap(), target, allow_changes: false };
        let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params }).to_string();
        let (output, mut replies) = tokio::io::duplex(BUFFER_SIZE);
        serve(toolbox, request.as_bytes(), output).await.unwrap();
        let mut reply = String::new();
        replies.read_to_string(&mut reply).await.unwrap();
        serde_json::from_str(&reply).unwrap()
    }

    fn meta(version: &str) -> Value {
        json!({ "io.modelcontextprotocol/protocolVersion": version, "io.modelcontextprotocol/clientCapabilities": {} })
    }

    async fn call(name: &str, arguments: Value) -> Value {
        reply("tools/call", json!({ "name": name, "arguments": arguments, "_meta": meta(WITHOUT_HANDSHAKE) })).await
    }

    #[tokio::test]
    async fn a_client_with_a_newer_version_is_told_the_supported_ones() {
        let reply = reply("tools/list", json!({ "_meta": meta("2030-01-01") })).await;
        assert_eq!(reply["error"]["code"], -32022);
        assert!(reply["error"]["data"]["supported"].as_array().unwrap().contains(&json!(WITHOUT_HANDSHAKE)));
    }

    #[tokio::test]
    async fn a_handshake_selects_a_version_with_a_handshake() {
        let known = WITH_HANDSHAKE.map(|version| (version, version));
        let others = [WITHOUT_HANDSHAKE, ""].map(|version| (version, WITH_HANDSHAKE[0]));
        for (requested, selected) in known.into_iter().chain(others) {
            let client = json!({ "name": "test", "version": "1" });
            let params = json!({ "protocolVersion": requested, "capabilities": {}, "clientInfo": client });
            let reply = reply("initialize", params).await;
            assert_eq!(reply["result"]["protocolVersion"], selected);
            assert_eq!(reply["result"]["serverInfo"]["name"], "abide");
            assert_eq!(reply["result"].get("resultType"), None);
        }
    }

    #[tokio::test]
    async fn an_unknown_tool_is_an_error_of_the_protocol() {
        let reply = call("format_disk", json!({})).await;
        assert_eq!(reply["error"], json!({ "code": -32602, "message": "unknown tool 'format_disk'" }));
    }

    #[tokio::test]
    async fn a_refusal_is_a_result_that_the_assistant_sees() {
        for (name, arguments, refusal) in [
            ("list_invocations", json!(["paused"]), "must be an object"),
            ("show_invocation", Value::Null, "'id' is missing"),
            ("kill_invocation", json!({ "id": "inv_1" }), "--allow-changes"),
        ] {
            let reply = call(name, arguments).await;
            assert_eq!(reply["result"]["isError"], true, "{reply}");
            assert!(reply["result"]["content"][0]["text"].as_str().unwrap().contains(refusal), "{reply}");
        }
    }
}

//! `abide mcp`: offers commands as tools to AI assistants, over the Model Context Protocol.
//!
//! A client starts this program, writes JSON-RPC messages to its stdin and reads the responses from its stdout, one per
//! line. Start at [`run`]. [`protocol`] has the messages, [`tools`] the tools.

mod protocol;
mod tools;

use std::collections::HashMap;
use std::time::Duration;

use abide_terminal::piece;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::task::{AbortHandle, JoinSet};

use self::protocol::{Message, Reply, Request};
use self::tools::Toolbox;
use crate::cli::Target;
use crate::failure::Failure;
use crate::server::Server;

/// How long running requests may take after the client has closed stdin.
const FINISH_WITHIN: Duration = Duration::from_secs(5);

/// Serves a client until it closes stdin.
pub(crate) async fn run(server: &Server, target: &Target, allow_changes: bool) -> Result<(), Failure> {
    let toolbox = Toolbox { server: server.clone(), target: target.clone(), allow_changes };
    let mut session = Session { toolbox, running: JoinSet::new(), requests: HashMap::new() };
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    loop {
        tokio::select! {
            line = lines.next_line() => match line.map_err(Failure::Input)? {
                Some(line) => session.receive(&line)?,
                None => break,
            },
            Some(reply) = session.running.join_next() => session.finish(reply)?,
        }
    }
    let rest = async {
        while let Some(reply) = session.running.join_next().await {
            session.finish(reply)?;
        }
        Ok(())
    };
    // A call without an end must not keep this program alive.
    let finished = tokio::time::timeout(FINISH_WITHIN, rest).await;
    finished.unwrap_or(Ok(()))
}

struct Session {
    toolbox: Toolbox,
    running: JoinSet<Reply>,
    /// The running requests by their ids, which are texts or numbers.
    requests: HashMap<String, AbortHandle>,
}

impl Session {
    fn receive(&mut self, line: &str) -> Result<(), Failure> {
        match protocol::parse(line) {
            Ok(Message::Request(request)) => self.start(request),
            Ok(Message::Cancelled { id }) => {
                if let Some(request) = self.requests.remove(&id.to_string()) {
                    request.abort();
                }
            }
            Ok(Message::Other) => {}
            Err(reply) => send(&reply)?,
        }
        Ok(())
    }

    /// Requests run at the same time, because a call of a handler can take hours.
    fn start(&mut self, request: Request) {
        let id = request.id.to_string();
        let toolbox = self.toolbox.clone();
        let task = async move { protocol::answer(request, &toolbox).await };
        self.requests.insert(id, self.running.spawn(task));
    }

    /// Sends a reply. There is none for a cancelled request.
    fn finish(&mut self, ended: Result<Reply, tokio::task::JoinError>) -> Result<(), Failure> {
        let reply = match ended {
            Ok(reply) => reply,
            // The client would wait for this reply for ever.
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => return Ok(()),
        };
        self.requests.remove(&reply.id.to_string());
        send(&reply)
    }
}

fn send(reply: &Reply) -> Result<(), Failure> {
    let text = Value::from(reply).to_string() + "\n";
    piece(&text).map(drop).map_err(Failure::Output)
}

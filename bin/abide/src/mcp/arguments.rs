//! The arguments of a tool, as the client has written them.
//!
//! `rmcp` parses arguments into values, which rounds their numbers and sorts their members. The arguments therefore
//! pass through it as one text: [`forward`] wraps them, and [`Arguments::read`] takes them out again.

use std::collections::BTreeMap;
use std::io;

use abide_terminal::json_line;
use rmcp::model::JsonObject;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};

use crate::json::raw;

/// The only member of wrapped arguments.
const WRAPPER: &str = "json";

/// The members of a JSON object, each as it was written.
pub(super) type Members = BTreeMap<String, Box<RawValue>>;

/// Copies the messages of a client, and wraps their arguments.
pub(super) async fn forward(input: impl AsyncRead + Unpin, mut output: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut lines = BufReader::new(input).lines();
    while let Some(line) = lines.next_line().await? {
        let message = wrap(&line).unwrap_or(line) + "\n";
        output.write_all(message.as_bytes()).await?;
    }
    Ok(())
}

/// `None` if the message has no arguments.
fn wrap(message: &str) -> Option<String> {
    let mut message: Members = serde_json::from_str(message).ok()?;
    let mut params: Members = serde_json::from_str(message.get("params")?.get()).ok()?;
    let arguments = params.get_mut("arguments")?;
    *arguments = raw(&json!({ WRAPPER: arguments.get() }));
    message.insert("params".to_owned(), raw(&params));
    Some(raw(&message).get().to_owned())
}

/// The arguments of one call. Each error is a text for the assistant.
#[derive(Debug, Default)]
pub(super) struct Arguments(Members);

impl Arguments {
    /// Reads what [`forward`] has wrapped.
    pub(super) fn read(wrapped: Option<JsonObject>) -> Result<Self, String> {
        let Some(wrapped) = wrapped else {
            return Ok(Self::default());
        };
        let json = wrapped.get(WRAPPER).and_then(|json| json.as_str());
        Self::parse(json.ok_or("the request is not valid JSON")?)
    }

    /// Parses an object, or `null`.
    pub(super) fn parse(json: &str) -> Result<Self, String> {
        let members: Option<Members> = serde_json::from_str(json).map_err(|_| "the arguments must be an object")?;
        Ok(Self(members.unwrap_or_default()))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Any value, without white space.
    pub(super) fn json(&self, name: &str) -> Option<String> {
        self.get(name).map(|value| json_line(&value).trim_end().to_owned())
    }

    /// A string, or the digits of a number, because assistants also write `"limit": 5`.
    pub(super) fn text(&self, name: &str) -> Result<Option<String>, String> {
        let Some(json) = self.get(name).map(RawValue::get) else {
            return Ok(None);
        };
        if json.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
            return Ok(Some(json.to_owned()));
        }
        serde_json::from_str(json).map_err(|_| format!("the argument '{name}' must be a string"))
    }

    /// Zero if it is not given.
    pub(super) fn count(&self, name: &str) -> Result<usize, String> {
        let count = self.text(name)?.map_or(Ok(0), |text| text.parse());
        count.map_err(|_| format!("the argument '{name}' must be a whole number from 0"))
    }

    /// False if it is not given.
    pub(super) fn switch(&self, name: &str) -> Result<bool, String> {
        let switch = self.get(name).map_or(Ok(false), |value| serde_json::from_str(value.get()));
        switch.map_err(|_| format!("the argument '{name}' must be true or false"))
    }

    /// An argument that is `null` counts as not given.
    fn get(&self, name: &str) -> Option<&RawValue> {
        self.0.get(name).map(Box::as_ref).filter(|value| value.get() != "null")
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use rmcp::model::CallToolRequest;

    use super::*;

    #[test]
    fn values_pass_through_rmcp_unchanged() {
        let input = r#"{"z":[1.10,1E+2,-0,51.248178375505404,1e999],"a":123456789012345678901234567890}"#;
        let arguments = format!(r#"{{"input": {input}, "key": 98765432109876543210987654321}}"#);
        let message = format!(r#"{{"method": "tools/call", "params": {{"name": "x", "arguments": {arguments}}}}}"#);
        let request: CallToolRequest = serde_json::from_str(&wrap(&message).unwrap()).unwrap();
        let arguments = Arguments::read(request.params.arguments).unwrap();
        assert_eq!(arguments.json("input").unwrap(), input);
        assert_eq!(arguments.text("key").unwrap().unwrap(), "98765432109876543210987654321");
    }
}

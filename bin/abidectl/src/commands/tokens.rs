//! `abidectl access token`: changes the tokens in the metadata.

use abide_access::Tokens;
use abide_dial_in::ConnectKey;
use abide_rpc::proto::operations::PutDocument;
use jiff::Timestamp;
use serde_json::json;

use super::connect_key;
use crate::cli::Token;
use crate::client::Node;
use crate::failure::Failure;
use crate::output::{json_lines, or_dash, table, time};

/// The key of the document with all tokens.
const KEY: &str = "access";
/// Each node keeps all tokens in memory, and reads them again after each change.
const DOCUMENT_BYTES_MAX: usize = 4 << 20;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

pub(crate) async fn run(node: &Node, command: &Token, json: bool) -> Result<String, Failure> {
    let stored = node.document(KEY.to_owned(), true).await?.document;
    let (version, value) = stored.map_or((0, Vec::new()), |stored| (stored.version, stored.value.to_vec()));
    let mut tokens = Tokens::from_json(&value)
        .map_err(|error| Failure::NotJson { what: "document 'access'", detail: error.to_string() })?;
    let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    let mut created = None;
    let text = match command {
        Token::List => return Ok(list(&tokens, json)),
        Token::Create { name, grants, days, connect_key } => {
            let key = if *connect_key { Some(connect_key::prepare(node, grants).await?) } else { None };
            let expires = days.map(|days| now + u64::from(days) * DAY_MS);
            let secret = tokens.create(name, grants.iter().cloned(), now, expires)?;
            check_size(&tokens)?;
            match key {
                Some(key) => {
                    let key = created.insert(ConnectKey { token: secret, ..key });
                    connect_key::show(name, key, json)
                }
                None if json => json_lines([json!({ "name": name, "token": secret })]),
                None => format!("{secret}\n"),
            }
        }
        Token::Prune => list(&take_expired(&mut tokens, now), json),
        Token::Revoke { name } => {
            tokens.revoke(name)?;
            String::new()
        }
    };
    let request = PutDocument {
        key: KEY.to_owned(),
        value: tokens.to_json().into(),
        expected_version: version,
        any_version: false,
        dry_run: false,
    };
    node.reply(node.operations().put(request).await)?;
    if let Some(key) = created.filter(|_| !json) {
        connect_key::explain(&key);
    }
    Ok(text)
}

fn check_size(tokens: &Tokens) -> Result<(), Failure> {
    if tokens.to_json().len() <= DOCUMENT_BYTES_MAX {
        return Ok(());
    }
    Err(Failure::Operation {
        detail: "cannot create the token: the tokens of the cluster would exceed 4 MiB".to_owned(),
        hint: "run `abidectl access token prune` to remove expired tokens, or revoke unused ones".to_owned(),
        misused: false,
    })
}

/// Removes the tokens that have expired, and returns them.
fn take_expired(tokens: &mut Tokens, now: u64) -> Tokens {
    let expired = tokens.tokens.extract_if(.., |token| token.expires_at_ms.is_some_and(|expires| expires <= now));
    Tokens { tokens: expired.collect() }
}

fn list(tokens: &Tokens, json: bool) -> String {
    let tokens = tokens.tokens.iter();
    if json {
        return json_lines(tokens.map(|token| {
            json!({
                "name": token.name,
                "roles": token.roles,
                "created_at_ms": token.created_at_ms,
                "expires_at_ms": token.expires_at_ms,
            })
        }));
    }
    let rows = tokens.map(|token| {
        vec![
            token.name.clone(),
            token.roles.join(", "),
            time(token.created_at_ms),
            or_dash(token.expires_at_ms.map(time)),
        ]
    });
    table(&["NAME", "GRANTS", "CREATED", "EXPIRES"], rows)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_access::Role;

    use super::*;

    #[test]
    fn pruning_keeps_the_valid_tokens() {
        let mut tokens = Tokens::default();
        for (name, expires) in [("expired", Some(10)), ("valid", Some(11)), ("lasting", None)] {
            tokens.create(name, [Role::Viewer], 0, expires).unwrap();
        }
        let all = tokens.tokens.clone();
        assert_eq!(take_expired(&mut tokens, 10).tokens, all[..1]);
        assert_eq!(tokens.tokens, all[1..]);
    }

    #[test]
    fn a_list_shows_no_secret() {
        let mut tokens = Tokens::default();
        let roles = [Role::Viewer, Role::Caller];
        let secret = tokens.create("alice", roles, 0, None).unwrap();
        for json in [false, true] {
            let list = list(&tokens, json);
            assert!(list.contains("alice") && list.contains("viewer"), "{list}");
            assert!(!list.contains(&secret) && !list.contains(&tokens.tokens[0].sha256));
        }
    }
}

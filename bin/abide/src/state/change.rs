//! Changes the state of a key.
//!
//! The server replaces all entries at once, and only if they still have the version that the change was made for. It
//! accepts the change before it is applied, so [`change`] waits for the next version.

use std::time::Duration;

use abide_terminal::note;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::values::{self, MAX_TRIES, Object, Values};
use crate::failure::Failure;
use crate::server::{Server, quote, route};

/// The first and the longest pause between two looks at the version.
const PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_secs(1)];
/// After this time, the user is told which invocation holds the key.
const NOTICE_AFTER: Duration = Duration::from_secs(1);

/// A change of one entry, or the deletion of all entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Edit {
    Set { name: String, value: Vec<u8> },
    Remove { name: String },
    Clear,
}

impl Edit {
    fn apply(&self, values: &mut Values) {
        match self {
            Self::Set { name, value } => {
                values.insert(name.clone(), value.clone());
            }
            Self::Remove { name } => {
                values.remove(name);
            }
            Self::Clear => values.clear(),
        }
    }

    /// The entries that the edit changes.
    fn affected(&self, values: &Values) -> Values {
        let mut affected = values.clone();
        if let Self::Set { name, .. } | Self::Remove { name } = self {
            affected.retain(|entry, _| entry == name);
        }
        affected
    }
}

/// Applies an edit. Entries that others change at the same time keep their new values.
pub(super) async fn change(
    server: &Server,
    object: Object<'_>,
    edit: &Edit,
) -> Result<(), Failure> {
    let mut original = None;
    for _ in 0..MAX_TRIES {
        let (version, current) = values::load(server, object).await?;
        let mut wanted = current.clone();
        edit.apply(&mut wanted);
        if wanted == current {
            return Ok(());
        }
        // The edit may have been applied already, and overwritten by a handler. Applying it again would undo that.
        let affected = edit.affected(&current);
        if *original.get_or_insert_with(|| affected.clone()) != affected {
            break;
        }
        replace(server, object, &version, wanted).await?;
        until_changed(server, object, &version).await?;
    }
    Err(Failure::Conflict {
        object: object.to_string(),
    })
}

async fn replace(
    server: &Server,
    object: Object<'_>,
    version: &str,
    values: Values,
) -> Result<(), Failure> {
    let state: Map<String, Value> = values
        .into_iter()
        .map(|(name, value)| {
            let value = match String::from_utf8(value) {
                Ok(text) => Value::String(text),
                Err(binary) => Value::from(binary.into_bytes()),
            };
            (name, value)
        })
        .collect();
    let body = json!({ "object_key": object.key, "version": version, "new_state": state });
    let path = route(&["services", object.service, "state"]);
    let changed = server.admin(Method::POST, &path, Some(&body)).await;
    changed.map(drop).map_err(|failure| {
        failure
            .advise(404, || {
                "run `abide services` to see all services".to_owned()
            })
            .advise(400, || {
                "only objects and workflows have state; `abide services` shows the types".to_owned()
            })
    })
}

/// Waits for another version. The change has to wait in the queue while an invocation holds the key.
async fn until_changed(server: &Server, object: Object<'_>, version: &str) -> Result<(), Failure> {
    let [mut pause, longest] = PAUSES;
    let mut waited = Duration::ZERO;
    let mut noticed = false;
    while values::head(server, object).await?.version == version {
        tokio::time::sleep(pause).await;
        waited += pause;
        pause = longest.min(pause * 2);
        if waited > NOTICE_AFTER && !noticed {
            noticed = true;
            if let Some(holder) = holder(server, object).await? {
                note!(
                    "waiting for {holder}, which holds the key; run `abide invocations why {holder}` to see what it does"
                );
            }
        }
    }
    Ok(())
}

async fn holder(server: &Server, object: Object<'_>) -> Result<Option<String>, Failure> {
    #[derive(Deserialize)]
    struct Row {
        invocation_id: Option<String>,
    }
    let query = format!(
        "select invocation_id from sys_keyed_service_status where service_name = {} and service_key = {}",
        quote(object.service),
        quote(object.key)
    );
    let rows: Vec<Row> = server.rows(&query).await?;
    Ok(rows.into_iter().find_map(|row| row.invocation_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_affects_only_its_entry() {
        let entry = |name: &str| (name.to_owned(), b"1".to_vec());
        let values = Values::from([entry("a"), entry("b")]);
        let remove = Edit::Remove {
            name: "a".to_owned(),
        };
        assert_eq!(remove.affected(&values), Values::from([entry("a")]));
        assert_eq!(Edit::Clear.affected(&values), values);
        let mut changed = values.clone();
        remove.apply(&mut changed);
        assert_eq!(changed, Values::from([entry("b")]));
    }
}

//! `abide state`: shows and changes the state of objects and workflows.
//!
//! Start at [`run`]. [`change`] replaces the state of a key without losing the changes of others.

mod change;
mod values;

use abide_terminal::{Answer, confirm, json_lines, note, size, table};
use serde::Deserialize;
use serde_json::{Value, json};

use self::change::Edit;
use self::values::{Object, Values, shown};
use crate::call::{check_json, text_or_stdin};
use crate::cli::{Cli, State};
use crate::failure::Failure;
use crate::server::{Server, quote};

/// The most keys in a list.
const MAX_KEYS: usize = 1000;
/// Characters of a value in a table.
const MAX_CELL: usize = 100;

/// Runs `abide state`.
pub(crate) async fn run(server: &Server, command: &State, cli: &Cli) -> Result<String, Failure> {
    match command {
        State::Get {
            service, key: None, ..
        } => keys(server, service, cli.json).await,
        State::Get {
            service,
            key: Some(key),
            name,
        } => get(server, Object { service, key }, name.as_deref(), cli.json).await,
        State::Set(options) => {
            let value = text_or_stdin(&options.value)?;
            if !options.raw {
                check_json(&value, "value")?;
            }
            let object = Object {
                service: &options.service,
                key: &options.key,
            };
            let edit = Edit::Set {
                name: options.name.clone(),
                value: value.into_bytes(),
            };
            change::change(server, object, &edit).await?;
            Ok(String::new())
        }
        State::Clear { service, key, name } => {
            clear(server, Object { service, key }, name.as_deref(), cli.yes).await
        }
    }
}

async fn keys(server: &Server, service: &str, json: bool) -> Result<String, Failure> {
    #[derive(Deserialize)]
    struct Row {
        service_key: String,
        entries: u64,
        bytes: u64,
    }
    let query = format!(
        "select service_key, count(*) as entries, sum(value_length) as bytes from state \
         where service_name = {} group by service_key order by service_key limit {MAX_KEYS}",
        quote(service)
    );
    let rows: Vec<Row> = server.rows(&query).await?;
    if rows.len() == MAX_KEYS {
        note!("only the first {MAX_KEYS} keys are shown; use `abide sql` to find others");
    }
    if json {
        return Ok(json_lines(rows.iter().map(
            |row| json!({ "key": row.service_key, "entries": row.entries, "size": row.bytes }),
        )));
    }
    if rows.is_empty() {
        note!("no key of {service} has a state");
        return Ok(String::new());
    }
    let rows = rows
        .into_iter()
        .map(|row| vec![row.service_key, row.entries.to_string(), size(row.bytes)]);
    Ok(table(&["KEY", "ENTRIES", "SIZE"], rows))
}

async fn get(
    server: &Server,
    object: Object<'_>,
    name: Option<&str>,
    json: bool,
) -> Result<String, Failure> {
    let Some(name) = name else {
        let (_, values) = values::load(server, object).await?;
        return Ok(entries(object, &values, json));
    };
    let value = values::load_one(server, object, name).await?;
    let value = value.ok_or_else(|| Failure::NotFound {
        what: format!("entry '{name}' of {object}"),
        hint: format!(
            "run `abide state get {} '{}'` to see all entries",
            object.service, object.key
        ),
    })?;
    if json {
        return Ok(json_lines([to_json(name, &value)]));
    }
    Ok(format!("{}\n", shown(&value)))
}

fn entries(object: Object<'_>, values: &Values, json: bool) -> String {
    if json {
        return json_lines(values.iter().map(|(name, value)| to_json(name, value)));
    }
    if values.is_empty() {
        note!("{object} has no state");
        return String::new();
    }
    let rows = values.iter().map(|(name, value)| {
        let text = shown(value).replace('\n', " ");
        let text = match text.char_indices().nth(MAX_CELL) {
            Some((end, _)) => format!("{}…", &text[..end]),
            None => text,
        };
        vec![name.clone(), size(value.len() as u64), text]
    });
    table(&["NAME", "SIZE", "VALUE"], rows)
}

/// An entry. Its value is JSON as most services store it, or else a text.
fn to_json(name: &str, value: &[u8]) -> Value {
    let value = serde_json::from_slice(value).unwrap_or_else(|_| Value::String(shown(value)));
    json!({ "name": name, "value": value })
}

async fn clear(
    server: &Server,
    object: Object<'_>,
    name: Option<&str>,
    yes: bool,
) -> Result<String, Failure> {
    let (_, values) = values::load(server, object).await?;
    let plan = match name {
        Some(name) if values.contains_key(name) => {
            format!("the entry '{name}' of {object} will be deleted")
        }
        None if !values.is_empty() => {
            let names: Vec<&str> = values.keys().map(String::as_str).collect();
            let entries = if names.len() == 1 { "entry" } else { "entries" };
            format!(
                "{} {entries} of {object} will be deleted: {}",
                names.len(),
                names.join(", ")
            )
        }
        _ => {
            note!("there is nothing to delete");
            return Ok(String::new());
        }
    };
    if !confirm(&[plan], &Answer::Yes, yes) {
        return Err(Failure::NotConfirmed);
    }
    let edit = match name {
        Some(name) => Edit::Remove {
            name: name.to_owned(),
        },
        None => Edit::Clear,
    };
    change::change(server, object, &edit).await?;
    Ok(String::new())
}

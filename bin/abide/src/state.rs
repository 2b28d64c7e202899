//! `abide state`: shows and changes the state of objects and workflows.
//!
//! Start at [`run`]. [`values`] reads a state in pages, and [`change`] changes it without losing the changes of others.

mod change;
pub(crate) mod copy;
mod values;

use abide_admin_types::state::StatePageEntry;
use abide_terminal::{inline, json_line, json_lines, note, size, table};
use serde::Deserialize;
use serde_json::json;

use self::values::{Object, Part, shown};
use crate::arguments::{bytes_or_stdin, check_json, text_or_stdin};
use crate::cli::{Cli, State};
use crate::failure::{Failure, confirm};
use crate::format::{limit_clause, limit_of_list};
use crate::json::{members, raw};
use crate::scope::qualified;
use crate::server::{Server, quote};
use crate::services::check_names;

/// The default of the keys in a list.
const KEYS_DEFAULT: usize = 1000;
/// Bytes of a value in a table.
const CELL_BYTES_MAX: usize = 100;
/// Names in the plan of a deletion.
const PLANNED_NAMES_MAX: usize = 10;

/// Runs `abide state`.
pub(crate) async fn run(server: &Server, command: &State, cli: &Cli) -> Result<String, Failure> {
    match command {
        State::Get { service, key, name, raw, scope, selection } => {
            let scope = scope.name();
            let part = Part {
                prefix: selection.prefix.as_deref(),
                limit: selection.limit,
                value_bytes: (!cli.json).then_some(CELL_BYTES_MAX),
            };
            match (key, name) {
                (None, _) => keys(server, scope, service, part, cli.json).await,
                (Some(key), None) => entries(server, Object { scope, service, key }, part, cli.json).await,
                (Some(key), Some(name)) => {
                    let value = get(server, Object { scope, service, key }, name).await?;
                    if *raw {
                        return abide_terminal::raw(&value).map(|_| String::new()).map_err(Failure::Output);
                    }
                    Ok(if cli.json { to_json(name, &value) } else { format!("{}\n", shown(&value)) })
                }
            }
        }
        State::Copy(options) => copy::run(options, cli).await,
        State::Set(options) => {
            let value = if options.raw {
                bytes_or_stdin(&options.value)?
            } else {
                let text = text_or_stdin(&options.value)?;
                check_json(&text, "value")?;
                text.into_bytes()
            };
            let object = Object { scope: options.scope.name(), service: &options.service, key: &options.key };
            let version = values::version(server, object, Some(&options.name)).await?;
            change::entry(server, object, &options.name, &version, Some(value)).await?;
            Ok(String::new())
        }
        State::Clear { service, key, name, scope } => {
            let scope = scope.name();
            let object = Object { scope, service, key };
            match name {
                Some(name) => remove(server, object, name, cli.yes).await?,
                None => clear(server, object, cli.yes).await?,
            }
            Ok(String::new())
        }
    }
}

async fn keys(
    server: &Server,
    scope: Option<&str>,
    service: &str,
    part: Part<'_>,
    json: bool,
) -> Result<String, Failure> {
    #[derive(Deserialize)]
    struct Row {
        scope: Option<String>,
        service_key: String,
        entries: u64,
        bytes: u64,
    }
    let limit = limit_of_list(part.limit, KEYS_DEFAULT, json);
    let prefix = part.prefix.map(|prefix| format!("and starts_with(service_key, {})", quote(prefix)));
    let in_scope = scope.map(|scope| format!("and scope = {}", quote(scope)));
    let query = format!(
        "select scope, service_key, count(*) as entries, sum(value_length) as bytes from state \
         where service_name = {} {} {} group by scope, service_key \
         order by scope nulls first, service_key{}",
        quote(service),
        in_scope.unwrap_or_default(),
        prefix.unwrap_or_default(),
        limit_clause(limit)
    );
    let rows: Vec<Row> = server.rows(&query).await?;
    if let Some(limit) = limit.filter(|limit| *limit == rows.len()) {
        note!("only the first {limit} keys are shown; use `--prefix` or `--limit` to see others");
    }
    if rows.is_empty() {
        check_names(server, Some(service), None).await?;
    }
    if json {
        return Ok(json_lines(rows.iter().map(|row| {
            let mut line = json!({ "key": row.service_key, "entries": row.entries, "size": row.bytes });
            if let Some(scope) = &row.scope {
                line["scope"] = json!(scope);
            }
            line
        })));
    }
    if rows.is_empty() {
        let service = qualified(service, scope);
        match part.prefix {
            Some(prefix) => note!("no key of {service} that begins with '{prefix}' has a state"),
            None => note!("no key of {service} has a state"),
        }
        return Ok(String::new());
    }
    let columns = if rows.iter().any(|row| row.scope.is_some()) { 4 } else { 3 };
    let rows = rows.into_iter().map(|row| {
        let scope = row.scope.unwrap_or_else(|| "-".to_owned());
        [row.service_key, row.entries.to_string(), size(row.bytes), scope][..columns].to_vec()
    });
    Ok(table(&["KEY", "ENTRIES", "SIZE", "SCOPE"][..columns], rows))
}

async fn entries(server: &Server, object: Object<'_>, part: Part<'_>, json: bool) -> Result<String, Failure> {
    let (entries, has_more) = values::entries(server, object, part).await?;
    if entries.is_empty() {
        check_names(server, Some(object.service), None).await?;
    }
    if has_more {
        let shown = entries.len();
        note!("only the first {shown} entries are shown; use `--prefix` or `--limit` to see others");
    }
    if json {
        return Ok(entries.iter().map(|entry| to_json(&entry.name, &values::content(entry))).collect());
    }
    if entries.is_empty() {
        match part.prefix {
            Some(prefix) => note!("no entry of {object} begins with '{prefix}'"),
            None => note!("{object} has no state"),
        }
        return Ok(String::new());
    }
    let row = |entry: StatePageEntry| {
        let end = if entry.is_cut { "…" } else { "" };
        let text = shown(&values::content(&entry)).trim_end().replace('\n', " ") + end;
        vec![entry.name, size(entry.size as u64), text]
    };
    Ok(table(&["NAME", "SIZE", "VALUE"], entries.into_iter().map(row)))
}

async fn get(server: &Server, object: Object<'_>, name: &str) -> Result<Vec<u8>, Failure> {
    let value = values::value(server, object, name).await?;
    value.ok_or_else(|| Failure::NotFound {
        what: format!("entry '{}' of {object}", inline(name)),
        hint: format!(
            "run `abide state get {} {}{}` to see all entries",
            object.service,
            inline(&abide_input::text::shell_word(object.key)),
            object.scope.map(|scope| format!(" --scope {scope}")).unwrap_or_default()
        ),
    })
}

/// The line of an entry for `--json`.
fn to_json(name: &str, value: &[u8]) -> String {
    let mut entry = members("value", value);
    entry.insert("name".to_owned(), raw(&name));
    json_line(&entry)
}

async fn remove(server: &Server, object: Object<'_>, name: &str, yes: bool) -> Result<(), Failure> {
    let version = values::version(server, object, Some(name)).await?;
    if version == values::ABSENT {
        note!("there is nothing to delete");
        return Ok(());
    }
    let plan = format!("the entry '{}' of {object} will be deleted", inline(name));
    confirm(&[plan], yes)?;
    change::entry(server, object, name, &version, None).await
}

async fn clear(server: &Server, object: Object<'_>, yes: bool) -> Result<(), Failure> {
    let summary = values::summary(server, object).await?;
    let count = summary.entries.len();
    if count == 0 {
        note!("there is nothing to delete");
        return Ok(());
    }
    let names = summary.entries.iter().map(|entry| inline(&entry.name));
    let more = (count > PLANNED_NAMES_MAX).then(|| "…".to_owned());
    let names: Vec<String> = names.take(PLANNED_NAMES_MAX).chain(more).collect();
    let entries = if count == 1 { "entry" } else { "entries" };
    let plan = format!("{count} {entries} of {object} will be deleted: {}", names.join(", "));
    confirm(&[plan], yes)?;
    change::clear(server, object, &summary.version).await
}

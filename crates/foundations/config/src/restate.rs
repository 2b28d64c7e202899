//! Environment variables for the Restate server, which test harnesses set for the container that they start.
//!
//! Many options of both servers have the same name and meaning. Start at [`adopt_restate_variables`].

use std::path::Path;

use abide_input::text::{parse_toml, read};
use toml::{Table, Value};

use crate::problems::Warning;
use crate::root::Config;
use crate::secrets::without_source_line;
use crate::variables::{PREFIX, sets_list};

const RESTATE_PREFIX: &str = "RESTATE_";
/// The variable with the path of a configuration file.
pub const RESTATE_FILE_VARIABLE: &str = "RESTATE_CONFIG";
/// Options of `worker.invoker` that Restate also accepts without this section. Its own test suites use them.
const TOP_LEVEL_INVOKER_OPTIONS: [&str; 5] = [
    "ADDITIONAL_REQUEST_HEADERS",
    "CONNECT_TIMEOUT",
    "HTTP_PROXY",
    "NO_PROXY",
    "REQUEST_IDENTITY_PRIVATE_KEY_PEM_FILE",
];

/// Renames the variables for the Restate server that set a valid option of Abide, and drops the others. The options in
/// a configuration file for Restate are added as variables.
///
/// Variables that start with `ABIDE_` have priority. The result is the environment for [`Config::load`] with the same
/// file.
pub fn adopt_restate_variables(
    path: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> (Vec<(String, String)>, Vec<Warning>) {
    let (mut restate, mut accepted): (Vec<_>, Vec<_>) =
        environment.into_iter().partition(|(name, _)| name.starts_with(RESTATE_PREFIX));
    let mut warnings = Vec::from_iter(add_file(&mut restate).err());
    let mut candidates: Vec<_> = restate.into_iter().map(translate).collect();
    candidates.retain(|(name, _)| accepted.iter().all(|(other, _)| other != name));
    candidates.sort_unstable();
    // Some values are valid only together with others, so try again until none is accepted.
    loop {
        let before = candidates.len();
        candidates.retain(|candidate| {
            accepted.push(candidate.clone());
            let valid = sets_an_option(path, &accepted, &candidate.0);
            if !valid {
                accepted.pop();
            }
            !valid
        });
        if candidates.len() == before {
            break;
        }
    }
    let ignored: Vec<_> = candidates.into_iter().map(|(name, _)| name.replacen(PREFIX, RESTATE_PREFIX, 1)).collect();
    if !ignored.is_empty() {
        warnings.push(Warning::WithoutEquivalent(ignored));
    }
    (accepted, warnings)
}

/// Replaces the variable with the path of a file by the options in the file. Other variables have priority over them.
fn add_file(variables: &mut Vec<(String, String)>) -> Result<(), Warning> {
    let Some(index) = variables.iter().position(|(name, _)| name == RESTATE_FILE_VARIABLE) else {
        return Ok(());
    };
    let (_, path) = variables.swap_remove(index);
    let unusable = |reason| Warning::UnusableFile { path: path.clone(), reason };
    let text = read(&path).map_err(|error| unusable(error.to_string()))?;
    let file: Table = parse_toml(&text).map_err(|problem| unusable(without_source_line(&problem)))?;
    let mut options = Vec::new();
    flatten(RESTATE_PREFIX, &file, &mut options);
    options.retain(|(name, _)| variables.iter().all(|(other, _)| other != name));
    variables.append(&mut options);
    Ok(())
}

fn flatten(prefix: &str, table: &Table, options: &mut Vec<(String, String)>) {
    for (key, value) in table {
        let name = format!("{prefix}{}", key.to_ascii_uppercase().replace('-', "_"));
        match value {
            Value::Table(section) => flatten(&format!("{name}__"), section, options),
            Value::String(text) => options.push((name, text.clone())),
            other => options.push((name, other.to_string())),
        }
    }
}

fn sets_an_option(path: Option<&Path>, environment: &[(String, String)], name: &str) -> bool {
    Config::load(path, environment.iter().cloned()).is_ok_and(|(_, warnings)| {
        !warnings.iter().any(|warning| matches!(warning, Warning::UnknownVariable(unknown) if unknown == name))
    })
}

/// Converts the name and the syntax of a variable.
fn translate((name, value): (String, String)) -> (String, String) {
    let option = name.strip_prefix(RESTATE_PREFIX).unwrap_or(&name);
    let section = if TOP_LEVEL_INVOKER_OPTIONS.contains(&option) { "WORKER__INVOKER__" } else { "" };
    let is_list = sets_list(&format!("{section}{option}"));
    let name = format!("{PREFIX}{section}{option}");
    let value = if name == "ABIDE_LOG_FILTER" {
        // Log filters contain names of modules.
        value.replace("restate", "abide")
    } else if is_list && let Some(list) = unquoted_list(&value) {
        list
    } else {
        value
    };
    (name, value)
}

/// Adds the quotation marks that TOML requires to a list such as `[worker, admin]`.
fn unquoted_list(value: &str) -> Option<String> {
    let items = value.trim().strip_prefix('[')?.strip_suffix(']')?;
    if items.contains(['"', '\'', '[', '{']) {
        return None;
    }
    let items = items.split(',').map(str::trim).filter(|i| !i.is_empty());
    let quoted: Vec<_> = items.map(|item| format!("\"{item}\"")).collect();
    Some(format!("[{}]", quoted.join(", ")))
}

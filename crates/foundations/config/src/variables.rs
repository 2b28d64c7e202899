//! The environment variables that set options. Start at [`sort`].

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use abide_input::names::is_same;
use abide_input::shape::{self, Shape};
use abide_input::text::unquoted;
use toml::{Table, Value};

use crate::problems::{ConfigError, Warning};
use crate::root::Config;
use crate::secrets::without_value;

/// Prefix of environment variables.
pub(crate) const PREFIX: &str = "ABIDE_";
/// Separator between the levels of the tree in environment variables.
const NESTING: &str = "__";

/// An environment variable that sets an option.
pub(crate) struct Variable {
    pub(crate) name: String,
    value: String,
}

impl Variable {
    /// Whether its value seems to end with a comment. `docker run --env-file` and systemd take that for a part of the
    /// value.
    pub(crate) fn has_comment(&self) -> bool {
        !is_list_or_table(&self.value) && [" #", "\t#"].iter().any(|start| self.value.contains(start))
    }

    /// Its name, for a message about its value.
    pub(crate) fn origin(&self) -> String {
        let remark = " (its value includes the comment after '#', which needs a line of its own)";
        format!("{}{}", self.name, if self.has_comment() { remark } else { "" })
    }
}

/// The variables by the key that they set.
pub(crate) type Variables = BTreeMap<String, Variable>;

/// Finds the key of each variable, and warns about those without one.
pub(crate) fn sort(
    environment: impl IntoIterator<Item = (String, String)>,
    warnings: &mut Vec<Warning>,
) -> Result<Variables, ConfigError> {
    let mut variables = Variables::new();
    for (name, value) in environment {
        let Some(rest) = name.strip_prefix(PREFIX) else {
            continue;
        };
        let key = rest.to_ascii_lowercase().replace(NESTING, ".").replace('_', "-");
        let meant = option_named(rest).filter(|meant| *meant != key);
        let section = key.split('.').next().unwrap_or_default();
        let value = unquoted(&value).to_owned();
        if let Some(key) = meant {
            let right = key.to_ascii_uppercase().replace('.', NESTING).replace('-', "_");
            let right = [PREFIX, &right].concat();
            warnings.push(Warning::Misspelled { name: name.clone(), right });
            variables.entry(key).or_insert(Variable { name, value });
        } else if fields(&[]).contains(&section) {
            variables.insert(key, Variable { name, value });
        } else if value.eq_ignore_ascii_case("required") {
            // The node would start without the protection that its operator expects.
            let problem = "unknown variable: use ABIDE_ACCESS__MODE or ABIDE_TLS__MODE".to_owned();
            return Err(ConfigError::Value { origin: name, problem });
        } else {
            warnings.push(Warning::UnknownVariable(name));
        }
    }
    Ok(variables)
}

/// Whether the variable with this name, without its prefix, sets a list.
pub(crate) fn sets_list(name: &str) -> bool {
    option_named(name).is_some_and(|key| shape_of(&key) == Shape::List)
}

fn shape_of(key: &str) -> Shape {
    let path: Vec<&str> = key.split('.').collect();
    shape::at::<Config>(&path)
}

fn fields(path: &[&str]) -> &'static [&'static str] {
    match shape::at::<Config>(path) {
        Shape::Fields(fields) => fields,
        _ => &[],
    }
}

/// The key of the option that a variable with this name, without its prefix, means.
fn option_named(name: &str) -> Option<String> {
    let words: Vec<&str> = name.split('_').filter(|word| !word.is_empty()).collect();
    option_of(&[], &words)
}

/// The key of the option in the section `path` that has these words, however they are separated.
fn option_of(path: &[&str], words: &[&str]) -> Option<String> {
    if words.is_empty() {
        return fields(path).is_empty().then(|| path.join("."));
    }
    (1..=words.len()).rev().find_map(|count| {
        let first = words[..count].concat();
        let rest = &words[count..];
        let field = fields(path).iter().find(|field| is_same(field, &first))?;
        option_of(&[path, &[field]].concat(), rest)
    })
}

/// Whether a value is written as TOML. An address such as `[::1]:5122` begins like a list, but is text.
fn is_list_or_table(value: &str) -> bool {
    let value = value.trim_start();
    match value.strip_prefix('[') {
        Some(rest) => rest.split_once([']', '%']).is_none_or(|(host, _)| host.parse::<Ipv6Addr>().is_err()),
        None => value.starts_with('{'),
    }
}

/// Converts the variables to a tree.
pub(crate) fn nest(variables: &Variables) -> Result<Table, ConfigError> {
    let mut root = Table::new();
    for (key, Variable { name, value }) in variables {
        let invalid = |problem: String| ConfigError::Value { origin: name.clone(), problem };
        let value = read(key, value).map_err(invalid)?;
        let (parents, last) = key.rsplit_once('.').unwrap_or(("", key));
        let mut table = &mut root;
        for part in parents.split('.').filter(|part| !part.is_empty()) {
            let next = table.entry(part).or_insert_with(|| Value::Table(Table::new()));
            table = next.as_table_mut().ok_or_else(|| invalid(format!("`{part}` is not a section")))?;
        }
        table.insert(last.to_owned(), value);
    }
    Ok(root)
}

/// Reads the value of a variable. It is TOML only if the option takes a list or a table. Other values stay text, which
/// is later converted to a number or a boolean where necessary.
fn read(key: &str, text: &str) -> Result<Value, String> {
    let as_text = Value::from(text);
    if !is_list_or_table(text) || accepts(key, as_text.clone()) {
        return Ok(as_text);
    }
    let is_collection = shape_of(key) == Shape::List || accepts(key, Table::new().into());
    match format!("value = {text}").parse::<Table>() {
        Ok(line) => Ok(line["value"].clone()),
        Err(error) if is_collection => Err(format!("invalid list or table: {}", without_value(error.message()))),
        // The parser of the option explains what it expects.
        Err(_) => Ok(as_text),
    }
}

/// Whether the type of the option `key` can hold `value`.
fn accepts(key: &str, value: Value) -> bool {
    let wrap = |inner, name: &str| Value::Table(Table::from_iter([(name.to_owned(), inner)]));
    key.rsplit('.').fold(value, wrap).try_into::<Config>().is_ok()
}

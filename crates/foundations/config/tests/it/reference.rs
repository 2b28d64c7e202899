//! Generates `docs/reference/configuration.md` from the types of this crate: fields, documentation, defaults.
//!
//! The test fails when the page is out of date. To update the page:
//!
//! ```console
//! $ UPDATE_EXPECT=1 cargo test --workspace --locked --test it reference::
//! ```
//!
//! A doc comment can end with `[default: …]` to describe the default of an option that is unset.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use abide_config::Config;
use expect_test::expect_file;
use toml::Value;

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from the doc comments in crates/foundations/config/src. To update this page, run
     `UPDATE_EXPECT=1 cargo test --workspace --locked --test it reference::`. -->

A node reads its configuration at startup from these sources. Later sources override earlier ones.

1. Built-in defaults
2. The TOML file named by `--config-file` or the environment variable `ABIDE_CONFIG`
3. Environment variables
4. Command-line options (see `abide-server --help`)

[`deploy/config/abide.toml`](../../deploy/config/abide.toml) is an example for a production cluster.

To print the effective configuration:

```console
$ abide-server --config-file deploy/config/abide.toml --dump-config
```

## Reload

On SIGHUP, a node reads its configuration again. Use `kill -HUP PID` or `systemctl reload abide`.

- `log-filter`, `trusted-networks` and the options in `[ingress.rate-limit]` take effect at once.
- The node accepts the nodes that are now in `metadata-client.addresses`. It contacts them itself only as members, or
  after its next start.
- A warning in the log names the other options that have changed. These need a restart.
- If the file is invalid, the node logs the error and changes nothing.

Variables and command-line options still override the file. A node in a terminal stops when the terminal is closed.

## Syntax

| source | example |
| --- | --- |
| file | `abort-timeout = \"5m\"` in the section `[worker.invoker]` |
| environment variable | `ABIDE_WORKER__INVOKER__ABORT_TIMEOUT=5m`. `__` separates the levels. |
| list or table in an environment variable | `ABIDE_METADATA_CLIENT__ADDRESSES='[\"node1:5122\", \"node2:5122\"]'`, in TOML syntax |

An option that takes text gets the value of its variable as text, even if it begins with `[` or `{`. An error in the syntax or
in a type names the line or the variable. It does not quote the text, which can contain a secret.

[Input](input.md) describes values, other spellings of keys, and what happens to unknown ones.
";

/// A struct or an enum of the crate.
#[derive(Debug, Default)]
struct Type {
    docs: String,
    is_enum: bool,
    members: Vec<FieldOrVariant>,
}

/// A field or a variant.
#[derive(Debug)]
struct FieldOrVariant {
    name: String,
    docs: String,
    /// The type of a field. Empty for a variant.
    kind: String,
}

#[test]
fn the_page_is_up_to_date() {
    let types = read_types(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    let defaults: Value = toml::from_str(&Config::default().to_toml()).unwrap();
    let mut page = INTRODUCTION.to_owned();
    write_section(&mut page, &types, "Config", "", Some(&defaults));
    expect_file!["../../../../../docs/reference/configuration.md"].assert_eq(&page);
}

#[test]
fn every_key_of_the_tree_is_on_the_page() {
    // The page uses the names in the source code, and this test those of serde. Both must agree.
    let page =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/configuration.md"))
            .unwrap();
    let defaults: Value = toml::from_str(&Config::default().to_toml()).unwrap();
    let mut keys = Vec::new();
    collect_keys("", &defaults, &mut keys);
    assert!(keys.len() > 50, "{keys:?}");
    for key in keys {
        let variable = variable(&key);
        assert!(page.contains(&format!("`{variable}`")), "{key}");
    }
}

#[test]
fn the_example_causes_no_warning() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../deploy/config/abide.toml");
    let (config, warnings) = Config::load(Some(&example), []).unwrap();
    assert_eq!(warnings, []);
    assert_eq!(config.cluster_name, "production");
    assert!(!config.auto_provision);
    assert_eq!(config.metadata_client.addresses.len(), 3);
}

fn collect_keys(prefix: &str, value: &Value, keys: &mut Vec<String>) {
    match value {
        Value::Table(table) if !table.is_empty() => {
            for (key, value) in table {
                let dot = if prefix.is_empty() { "" } else { "." };
                collect_keys(&format!("{prefix}{dot}{key}"), value, keys);
            }
        }
        _ => keys.push(prefix.to_owned()),
    }
}

/// Writes a section and its subsections.
fn write_section(
    page: &mut String,
    types: &BTreeMap<String, Type>,
    name: &str,
    section: &str,
    defaults: Option<&Value>,
) {
    let Type { docs, members, .. } = &types[name];
    if section.is_empty() {
        page.push_str("\n## Top-level options\n\n");
    } else {
        write!(page, "\n## `[{section}]`\n\n{docs}\n\n").unwrap();
    }
    page.push_str("| key | type | default | description |\n| --- | --- | --- | --- |\n");
    let mut below = Vec::new();
    for FieldOrVariant { name, docs, kind } in members {
        let dot = if section.is_empty() { "" } else { "." };
        let key = format!("{section}{dot}{name}");
        let default = defaults.and_then(|table| table.get(name));
        let inner = inside(kind);
        if types.get(inner).is_some_and(|inner| !inner.is_enum) && !kind.starts_with("Vec<") {
            below.push((inner, key, default));
            continue;
        }
        let (docs, stated_default) = split_default(docs);
        let row = [
            format!("`{name}` <br> `{}`", variable(&key)),
            value_of(types, kind),
            stated_default.map_or_else(|| default_of(default), str::to_owned),
            description(types, docs, kind),
        ];
        writeln!(page, "| {} |", row.join(" | ")).unwrap();
    }
    for (inner, key, default) in below {
        write_section(page, types, inner, &key, default);
    }
}

/// The environment variable for a key.
fn variable(key: &str) -> String {
    let name = key.replace('.', "__").replace('-', "_");
    format!("ABIDE_{}", name.to_uppercase())
}

/// The type of an option, for users.
fn value_of(types: &BTreeMap<String, Type>, kind: &str) -> String {
    if let Some(inner) = kind.trim_start_matches("Option<").strip_prefix("Vec<") {
        let inner = inner.trim_end_matches('>');
        return match inner {
            "String" => "list of strings".to_owned(),
            "Role" => "list of roles".to_owned(),
            _ => "list of tables".to_owned(),
        };
    }
    let inner = inside(kind);
    if let Some(found) = types.get(inner).filter(|found| found.is_enum) {
        let names = found.members.iter().map(|member| format!("`\"{}\"`", member.name));
        return names.collect::<Vec<_>>().join(", ");
    }
    match inner {
        "bool" => "`true` or `false`",
        "String" => "string",
        "PathBuf" => "path",
        "Duration" => "duration",
        "ByteCount" => "size",
        "IpAddr" => "IP address",
        "SocketAddr" => "`ip:port`",
        "BTreeMap<String, String>" => "table of strings",
        "ReplicationSpec" => "number, or a table such as `{zone = 2, node = 3}`",
        number if number.starts_with(['u', 'f']) || number.starts_with("NonZero") => "number",
        other => panic!("add the description of the type {other} here"),
    }
    .to_owned()
}

/// Splits `Text. [default: value]` into the text and the value.
fn split_default(docs: &str) -> (&str, Option<&str>) {
    let stated = docs.strip_suffix(']').and_then(|docs| docs.rsplit_once(" [default: "));
    stated.map_or((docs, None), |(docs, default)| (docs, Some(default)))
}

fn default_of(default: Option<&Value>) -> String {
    match default {
        None => "unset".to_owned(),
        Some(Value::String(text)) if text.is_empty() => "empty".to_owned(),
        Some(Value::Table(table)) if table.is_empty() => "empty".to_owned(),
        Some(value) => format!("`{value}`"),
    }
}

/// The documentation of an option, followed by that of its variants or fields.
fn description(types: &BTreeMap<String, Type>, docs: &str, kind: &str) -> String {
    let mut text = docs.to_owned();
    let inner = inside(kind);
    let Some(found) = types.get(inner) else {
        return escaped(&text);
    };
    for FieldOrVariant { name, docs, .. } in &found.members {
        let name = if found.is_enum { format!("\"{name}\"") } else { name.clone() };
        write!(text, " <br> `{name}`: {docs}").unwrap();
    }
    escaped(&text)
}

fn escaped(text: &str) -> String {
    text.replace('|', "\\|")
}

/// Returns `T` for `Option<T>`, `Vec<T>` and `Box<T>`.
fn inside(kind: &str) -> &str {
    for outer in ["Option<", "Vec<", "Box<"] {
        if let Some(inner) = kind.strip_prefix(outer) {
            return inner.strip_suffix('>').unwrap();
        }
    }
    kind
}

/// Reads all public structs with named fields and all public enums from a folder.
fn read_types(folder: &Path) -> BTreeMap<String, Type> {
    let mut types = BTreeMap::new();
    let mut files: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "rs"))
        .collect();
    files.sort();
    for file in files {
        read_file(&fs::read_to_string(&file).unwrap(), &mut types);
    }
    types
}

/// Reads the file line by line, because `rustfmt` puts each field on its own line.
fn read_file(source: &str, types: &mut BTreeMap<String, Type>) {
    let mut docs: Vec<&str> = Vec::new();
    let mut open: Option<(String, Type)> = None;
    for line in source.lines() {
        let text = line.trim();
        if let Some(doc) = text.strip_prefix("///") {
            docs.push(doc.trim());
            continue;
        }
        let is_member = line.starts_with("    ") && !line.starts_with("     ");
        if let Some(name) = header(line) {
            let docs = docs.join(" ");
            let is_enum = line.starts_with("pub enum");
            let members = Vec::new();
            open = Some((name, Type { docs, is_enum, members }));
        } else if line == "}" {
            if let Some((name, found)) = open.take() {
                types.insert(name, found);
            }
        } else if let Some((_, found)) = &mut open
            && is_member
        {
            if text.starts_with(['#', '/', ')', ']']) {
                continue; // Attributes are between the documentation and the field.
            }
            found.members.extend(member(text, found.is_enum, docs.join(" ")));
        } else if open.is_some() {
            continue; // Inside of an attribute with several lines.
        }
        if !text.starts_with('#') {
            docs.clear();
        }
    }
}

/// The name of the type whose definition starts on this line.
fn header(line: &str) -> Option<String> {
    let rest = line.strip_prefix("pub struct ").or_else(|| line.strip_prefix("pub enum "))?;
    let name = rest.strip_suffix(" {")?;
    Some(name.to_owned())
}

fn member(text: &str, is_variant: bool, docs: String) -> Option<FieldOrVariant> {
    let text = text.strip_suffix(',')?;
    if is_variant {
        let name = kebab(text);
        return Some(FieldOrVariant { name, docs, kind: String::new() });
    }
    let (name, kind) = text.strip_prefix("pub ")?.split_once(": ")?;
    Some(FieldOrVariant { name: name.replace('_', "-"), docs, kind: kind.to_owned() })
}

/// Converts `OnMax` to `on-max`.
fn kebab(name: &str) -> String {
    let mut text = String::new();
    for (index, letter) in name.char_indices() {
        if letter.is_uppercase() && index > 0 {
            text.push('-');
        }
        text.extend(letter.to_lowercase());
    }
    text
}

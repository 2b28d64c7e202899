//! The tools. Each of them runs a command of `abide` with `--json`.
//!
//! Tools that change something exist only if the user allows them. Start at [`TOOLS`].

use std::fmt::Write as _;

use clap::FromArgMatches as _;
use rmcp::model::{self, ToolAnnotations};
use serde_json::{Map, Value, json};

use super::arguments::Arguments;
use super::page::page;
use crate::cli::{self, Cli, Target};
use crate::commands;
use crate::server::Server;

/// A tool.
pub(super) struct Tool {
    name: &'static str,
    description: &'static str,
    /// The names of the command and its subcommand.
    command: &'static [&'static str],
    effect: Effect,
    parameters: &'static [Parameter],
}

/// Each change can let a handler run or keep it from running, so clients have to ask before all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Read,
    Change,
}

/// A parameter of a tool and of its command.
struct Parameter {
    name: &'static str,
    description: &'static str,
    kind: Kind,
    is_required: bool,
}

enum Kind {
    /// A text that follows the command.
    Argument,
    /// Any JSON value that follows the command.
    Json,
    /// An option with a value.
    Option(&'static str),
    /// The same with a default.
    OptionOr(&'static str, &'static str),
    /// An option without a value.
    Switch(&'static str),
    /// The number of lines to skip in the command's output.
    Offset,
}

const fn required(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, description, kind: Kind::Argument, is_required: true }
}

const fn optional(name: &'static str, description: &'static str, kind: Kind) -> Parameter {
    Parameter { name, description, kind, is_required: false }
}

const ID: Parameter = required("id", "Id of the invocation, which starts with inv_");
const SCOPE: Parameter =
    optional("scope", "Scope, such as a tenant; each has its own objects", Kind::Option("--scope"));

/// Only for tools that read, because each call runs the command again.
const OFFSET: Parameter =
    optional("offset", "Number of lines to skip, to get the rest of a result that was too long", Kind::Offset);

const ACCEPT: Parameter = optional(
    "accept",
    "Reasons for which a plan leaves invocations out, separated by commas. Use it only after the user has seen their facts and has accepted them",
    Kind::Option("--accept"),
);

/// For the tools that also take [`INCIDENT`].
const ID_OR_NONE: Parameter = Parameter { is_required: false, ..ID };

const INCIDENT: Parameter = optional(
    "incident",
    "Id of an incident, which starts with inc_, in place of id. An answer to a question also needs shape",
    Kind::Option("--incident"),
);

const SHAPE: Parameter = optional(
    "shape",
    "The shape of the choice with which the user has answered a question of plan_repair. Applies to all failures \
     of that question",
    Kind::Option("--shape"),
);

const ANSWER: Parameter = optional(
    "answer",
    "The kind of the choice with which the user has answered: continue or start-over",
    Kind::Option("--answer"),
);

const FROM: Parameter = optional(
    "from",
    "Number or name of the first step to repeat; a workflow starts over with 0",
    Kind::Option("--from"),
);

const TOOLS: [Tool; 20] = [
    Tool {
        name: "list_services",
        description: "Lists the registered services with their handlers and settings.",
        command: &["services", "list"],
        effect: Effect::Read,
        parameters: &[OFFSET],
    },
    Tool {
        name: "list_invocations",
        description: "Lists the latest invocations, the newest first, with their status and last failure.",
        command: &["invocations", "list"],
        effect: Effect::Read,
        parameters: &[
            optional("service", "Name of a service", Kind::Option("--service")),
            optional(
                "status",
                "One of scheduled, pending, ready, running, backing-off, suspended, paused and completed; \
                 or held, for those that wait for a pause or a rule",
                Kind::Option("--status"),
            ),
            optional("since", "Earliest time of creation, such as 2h ago", Kind::Option("--since")),
            optional("until", "Time before which they were created", Kind::Option("--until")),
            optional("limit", "Number of invocations, by default 50", Kind::OptionOr("--limit", "50")),
            SCOPE,
            OFFSET,
        ],
    },
    Tool {
        name: "list_incidents",
        description: "Groups stuck and failed invocations by handler and cause, \
            with the command that repairs each group.",
        command: &["incidents"],
        effect: Effect::Read,
        parameters: &[optional("service", "Name of a service", Kind::Option("--service")), OFFSET],
    },
    Tool {
        name: "show_invocation",
        description: "Shows an invocation and the steps in its journal.",
        command: &["invocations", "show"],
        effect: Effect::Read,
        parameters: &[ID],
    },
    Tool {
        name: "explain_invocation",
        description: "Finds out what an invocation waits for. Follows the holder of its key and the invocations that it \
            has called, one object for each.",
        command: &["invocations", "why"],
        effect: Effect::Read,
        parameters: &[ID, OFFSET],
    },
    Tool {
        name: "get_state",
        description: "Shows the keys of a virtual object or workflow, the entries of a key, or one value.",
        command: &["state", "get"],
        effect: Effect::Read,
        parameters: &[
            required("service", "Name of the service"),
            optional("key", "Key of the object", Kind::Argument),
            optional("name", "Name of an entry", Kind::Argument),
            SCOPE,
            OFFSET,
        ],
    },
    Tool {
        name: "query",
        description: "Runs a read-only SQL query in the dialect of Apache DataFusion. Important tables: sys_invocation, \
            sys_journal, sys_inbox, sys_service, sys_deployment, state, nodes, partitions, partition_state. \
            `show tables` and `describe TABLE` list all of them. Always use a limit.",
        command: &["sql"],
        effect: Effect::Read,
        parameters: &[required("sql", "SQL query"), OFFSET],
    },
    Tool {
        name: "call_handler",
        description: "Calls a handler and returns its result.",
        command: &["call"],
        effect: Effect::Change,
        parameters: &[
            required("handler", "Service/handler or Service/key/handler"),
            optional("input", "Input of the handler, any JSON value", Kind::Json),
            optional(
                "send",
                "Return the id of the invocation instead of waiting for its result",
                Kind::Switch("--send"),
            ),
            SCOPE,
        ],
    },
    Tool {
        name: "register_services",
        description: "Registers the services at a URL, or discovers them again.",
        command: &["services", "register", "--force"],
        effect: Effect::Change,
        parameters: &[
            required("url", "URL of the services"),
            optional(
                "expect_version",
                "Code version that the services must declare, as N or SERVICE=N",
                Kind::Option("--expect-version"),
            ),
            optional(
                "code_version",
                "Version for code that declares none or a higher one, as N or SERVICE=N",
                Kind::Option("--code-version"),
            ),
        ],
    },
    Tool {
        name: "retain_invocations",
        description: "Keeps the results and journals of a service's new invocations longer.",
        command: &["services", "retain"],
        effect: Effect::Change,
        parameters: &[
            required("service", "Name of the service"),
            Parameter {
                name: "for",
                description: "Duration, such as 7d",
                kind: Kind::Option("--for"),
                is_required: true,
            },
        ],
    },
    Tool {
        name: "set_state",
        description: "Changes an entry in the state of a virtual object or workflow.",
        command: &["state", "set"],
        effect: Effect::Change,
        parameters: &[
            required("service", "Name of the service"),
            required("key", "Key of the object"),
            required("name", "Name of the entry"),
            Parameter { name: "value", description: "New value, any JSON value", kind: Kind::Json, is_required: true },
            SCOPE,
        ],
    },
    Tool {
        name: "pause_invocation",
        description: "Stops the attempts of an invocation until it is resumed.",
        command: &["invocations", "pause"],
        effect: Effect::Change,
        parameters: &[ID],
    },
    Tool {
        name: "resume_invocation",
        description: "Continues a paused invocation, or retries a failing one now.",
        command: &["invocations", "resume"],
        effect: Effect::Change,
        parameters: &[ID],
    },
    Tool {
        name: "plan_repair",
        description: "Says which steps repair_invocation would run again, \
            or asks one question for all failures with the same steps. A journal cannot answer it, and no choice is a default: \
            put the question and its choices to the user. With the shape of the choice, then call restart_invocation \
            with its kind as answer, or with its step as from; or call dismiss_invocation.",
        command: &["invocations", "restart", "--repair", "--dry-run"],
        effect: Effect::Read,
        parameters: &[ID_OR_NONE, INCIDENT, ACCEPT],
    },
    Tool {
        name: "repair_invocation",
        description: "Continues a failed invocation or workflow, with its failed callers and callees, from the failed \
            steps. Repeats no finished step. Use it after the cause is fixed.",
        command: &["invocations", "restart", "--repair"],
        effect: Effect::Change,
        parameters: &[ID_OR_NONE, INCIDENT, SHAPE, ACCEPT],
    },
    Tool {
        name: "dismiss_invocation",
        description: "Takes a failed invocation out of its incident, so that no repair restarts it. Its result stays.",
        command: &["invocations", "dismiss"],
        effect: Effect::Change,
        parameters: &[ID_OR_NONE, INCIDENT, SHAPE],
    },
    Tool {
        name: "plan_restart",
        description: "Says which steps restart_invocation would keep, which it would run again, \
            and whether the payment keys stay the same.",
        command: &["invocations", "restart", "--dry-run"],
        effect: Effect::Read,
        parameters: &[ID, FROM, ACCEPT],
    },
    Tool {
        name: "restart_invocation",
        description: "Starts a completed invocation again, from the beginning or from a step, or answers a question of \
            plan_repair. Unless the answer is continue, finished steps, such as payments, can happen twice. After a \
            failure, use it only if the user has chosen it in plan_repair.",
        command: &["invocations", "restart"],
        effect: Effect::Change,
        parameters: &[ID_OR_NONE, INCIDENT, SHAPE, ANSWER, FROM, ACCEPT],
    },
    Tool {
        name: "cancel_invocation",
        description: "Cancels an invocation. Its handler can clean up. A second cancellation changes nothing.",
        command: &["invocations", "cancel"],
        effect: Effect::Change,
        parameters: &[
            ID,
            optional(
                "interrupt",
                "Also interrupt a clean-up, such as a refund. Use it only if the user has asked for that",
                Kind::Switch("--interrupt"),
            ),
        ],
    },
    Tool {
        name: "kill_invocation",
        description: "Ends an invocation and all invocations that it has called at once, without cleaning up. \
            Use it only if cancelling does not help.",
        command: &["invocations", "kill"],
        effect: Effect::Change,
        parameters: &[
            ID,
            optional(
                "as_failure",
                "End a paused or retrying invocation with its last error, so that it stays an incident and can be \
                 restarted. Its callers get the error, and may compensate",
                Kind::Switch("--as-failure"),
            ),
        ],
    },
];

/// The tools for one server.
#[derive(Clone)]
pub(super) struct Toolbox {
    pub(super) server: Server,
    /// For the commands that results advise.
    pub(super) target: Target,
    /// Whether tools can change something.
    pub(super) allow_changes: bool,
}

impl Toolbox {
    /// The definitions of all tools that are allowed.
    pub(super) fn list(&self) -> Vec<model::Tool> {
        let allowed = TOOLS.iter().filter(|tool| self.allow_changes || tool.effect == Effect::Read);
        allowed.map(Tool::definition).collect()
    }

    /// Runs a tool. Returns the texts of its result, or that of its error.
    pub(super) async fn run(&self, tool: &Tool, given: &Arguments) -> Result<Vec<String>, String> {
        if tool.effect != Effect::Read && !self.allow_changes {
            return Err(format!(
                "{} changes something, which is not allowed; the user has to start `abide mcp --allow-changes`",
                tool.name
            ));
        }
        let line = tool.command_line(given)?;
        let offset = tool.takes(OFFSET.name).then_some(given.count(OFFSET.name)?);
        let mut cli = cli::command()
            .try_get_matches_from(line)
            .and_then(|matches| Cli::from_arg_matches(&matches))
            .map_err(|error| error.to_string())?;
        cli.target = self.target.clone();
        match commands::output(&self.server, &cli).await {
            Ok(text) if text.is_empty() => Ok(vec!["done, without a result".to_owned()]),
            Ok(text) if given.has(INCIDENT.name) => Ok(page(&without_single_invocations(text), offset)),
            Ok(text) => Ok(page(&text, offset)),
            Err(failure) => {
                let mut text = format!("error: {failure}");
                if let Some(hint) = failure.hint() {
                    // Writing to a string does not fail.
                    let _ = write!(text, "\nhint: {hint}");
                }
                Err(if failure.is_from_handler() {
                    text
                } else {
                    abide_types::credentials::masked_text(&text).into_owned()
                })
            }
        }
    }
}

impl Tool {
    pub(super) fn named(name: &str) -> Option<&'static Self> {
        TOOLS.iter().find(|tool| tool.name == name)
    }

    fn takes(&self, name: &str) -> bool {
        self.parameters.iter().any(|parameter| parameter.name == name)
    }

    fn definition(&self) -> model::Tool {
        let properties = self.parameters.iter().map(|parameter| {
            let mut schema = json!({ "description": parameter.description });
            match parameter.kind {
                Kind::Argument | Kind::Option(_) | Kind::OptionOr(..) => schema["type"] = json!("string"),
                Kind::Switch(_) => schema["type"] = json!("boolean"),
                Kind::Offset => schema["type"] = json!("integer"),
                // Without a type, the schema allows any value.
                Kind::Json => {}
            }
            (parameter.name.to_owned(), schema)
        });
        let required = self.parameters.iter().filter(|parameter| parameter.is_required);
        let required: Vec<&str> = required.map(|parameter| parameter.name).collect();
        let schema = model::object(json!({
            "type": "object",
            "properties": properties.collect::<Map<_, _>>(),
            "required": required,
            "additionalProperties": false,
        }));
        let changes = self.effect == Effect::Change;
        let hints = ToolAnnotations::new().read_only(!changes).destructive(changes).open_world(changes);
        model::Tool::new(self.name, self.description, schema).with_annotations(hints)
    }

    /// Refuses unknown and missing arguments. An argument that was ignored, such as `dry_run`, could do harm.
    fn check(&self, given: &Arguments) -> Result<(), String> {
        if let Some(name) = given.names().find(|name| !self.takes(name)) {
            let known = Vec::from_iter(self.parameters.iter().map(|parameter| parameter.name)).join(", ");
            return Err(format!("{} has no argument '{name}', so it was not run; it takes: {known}", self.name));
        }
        let has = |parameter: &Parameter| given.has(parameter.name);
        if let Some(missing) = self.parameters.iter().find(|parameter| parameter.is_required && !has(parameter)) {
            return Err(format!("the argument '{}' is missing", missing.name));
        }
        if self.takes(INCIDENT.name) && !has(&ID) && !has(&INCIDENT) {
            return Err("the argument 'id' is missing".to_owned());
        }
        let is_plain_repair = self.command.contains(&"--repair") && !has(&ACCEPT);
        if self.effect == Effect::Change && has(&INCIDENT) && !has(&SHAPE) && !is_plain_repair {
            return Err("the argument 'shape' is missing; call plan_repair to get it".to_owned());
        }
        Ok(())
    }

    /// The command with its options and arguments.
    fn command_line(&self, given: &Arguments) -> Result<Vec<String>, String> {
        self.check(given)?;
        let mut line: Vec<String> = ["abide", "--json", "--yes"].map(str::to_owned).into();
        line.extend(self.command.iter().copied().map(str::to_owned));
        let mut positional = Vec::new();
        for Parameter { name, kind, .. } in self.parameters {
            match *kind {
                Kind::Argument => positional.push((name, given.text(name)?)),
                Kind::Json => positional.push((name, given.json(name))),
                Kind::Option(option) => line.extend(given.text(name)?.map(|text| format!("{option}={text}"))),
                Kind::OptionOr(option, default) => {
                    line.push(format!("{option}={}", given.text(name)?.as_deref().unwrap_or(default)));
                }
                Kind::Switch(option) => line.extend(given.switch(name)?.then(|| option.to_owned())),
                Kind::Offset => {}
            }
        }
        // An argument that begins with a dash must not become an option.
        line.push("--".to_owned());
        let mut skipped = None;
        for (name, value) in positional {
            match (value, skipped) {
                (None, _) => skipped = Some(name),
                (Some(_), Some(skipped)) => return Err(format!("the argument '{skipped}' is missing")),
                (Some(value), None) => line.push(value),
            }
        }
        Ok(line)
    }
}

/// The result for an incident without its lists of invocations, which would push its questions out of the result.
fn without_single_invocations(text: String) -> String {
    let Ok(Value::Object(mut result)) = serde_json::from_str(&text) else {
        return text;
    };
    result.retain(|name, _| !["for_a_person", "new_invocation_ids"].contains(&name.as_str()));
    Value::Object(result).to_string()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn command_line(name: &str, given: &Value) -> Result<Vec<String>, String> {
        Tool::named(name).unwrap().command_line(&Arguments::parse(&given.to_string())?)
    }

    #[test]
    fn every_tool_is_a_valid_command() {
        for tool in &TOOLS {
            // These exclude other parameters.
            let is_given = |parameter: &&Parameter| ![INCIDENT.name, ANSWER.name].contains(&parameter.name);
            let given = tool.parameters.iter().filter(is_given).map(|parameter| {
                let value = match parameter.kind {
                    Kind::Switch(_) => json!(true),
                    Kind::Json => json!({ "a": 1 }),
                    Kind::Option("--since" | "--until" | "--for") => json!("7h"),
                    // Also a valid number, for limits.
                    _ => json!("7"),
                };
                (parameter.name.to_owned(), value)
            });
            let line = command_line(tool.name, &Value::Object(given.collect())).unwrap();
            let parsed = cli::command().try_get_matches_from(&line);
            assert!(parsed.is_ok(), "{line:?}: {}", parsed.unwrap_err());
        }
    }

    #[test]
    fn arguments_cannot_become_options() {
        let given = json!({ "handler": "--admin=x", "input": "-", "send": false });
        let line = command_line("call_handler", &given).unwrap();
        let expected = ["abide", "--json", "--yes", "call", "--", "--admin=x", "\"-\""];
        assert_eq!(line, expected);
    }

    #[test]
    fn missing_arguments_are_named() {
        let missing = command_line("get_state", &json!({ "service": "A", "name": "x" }));
        assert_eq!(missing.unwrap_err(), "the argument 'key' is missing");
        let missing = command_line("show_invocation", &Value::Null);
        assert_eq!(missing.unwrap_err(), "the argument 'id' is missing");
    }

    #[test]
    fn arguments_outside_the_schema_are_refused() {
        for (name, given, error) in [
            ("restart_invocation", json!({ "id": "inv_1", "dry_run": true }), "has no argument 'dry_run'"),
            ("list_services", json!({ "scope": "acme" }), "it takes: offset"),
            ("kill_invocation", json!({ "id": "inv_1", "as_failure": "true" }), "must be true or false"),
            ("repair_invocation", json!({ "id": "inv_1", "accept": ["went-on"] }), "must be a string"),
            ("list_invocations", json!(["paused"]), "must be an object"),
            ("restart_invocation", json!({ "incident": "inc_1" }), "'shape' is missing"),
            ("repair_invocation", json!({ "incident": "inc_1", "accept": "went-on" }), "'shape' is missing"),
            ("dismiss_invocation", json!({ "shape": "7f3a" }), "'id' is missing"),
        ] {
            let refusal = command_line(name, &given).unwrap_err();
            assert!(refusal.contains(error), "{name}: {refusal}");
        }
    }

    #[test]
    fn only_tools_that_read_are_marked_as_safe() {
        for tool in &TOOLS {
            let hints = &json!(tool.definition().annotations);
            let reads =
                ["list_", "show_", "explain_", "get_", "query", "plan_"].iter().any(|verb| tool.name.starts_with(verb));
            assert_eq!(hints, &json!({ "readOnlyHint": reads, "destructiveHint": !reads, "openWorldHint": !reads }));
        }
    }

    #[test]
    fn only_tools_that_read_advise_a_second_call() {
        assert!(TOOLS.iter().all(|tool| tool.effect == Effect::Read || !tool.takes(OFFSET.name)));
    }
}

//! Finds the invocation that a name stands for. Start at [`resolve`].
//!
//! One text can be a key, an idempotency key and a label. A change decides what it means before it looks at statuses.
//! Otherwise a command that is repeated after its invocation has ended would change another one. For the same reason, a
//! change reaches an object in a scope only if the command names that scope. A workflow needs only a unique name.

use std::collections::BTreeSet;

use abide_admin_types::invocations::{FoundInvocation, SummarizedInvocation};
use abide_admin_types::services::{HandlerType, ServiceMetadata, ServiceType};
use abide_terminal::note;
use abide_types::InvocationId;
use reqwest::Method;

use super::search::Pages;
use crate::cli::Filter;
use crate::failure::Failure;
use crate::scope::qualified;
use crate::server::{Server, route};

/// What a command does with the invocation that a name stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Read,
    /// The name must not be ambiguous.
    Change,
}

/// What a name means for an invocation that has it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reading {
    /// `Service/key` or `Service/key/handler`.
    Target {
        scope: Option<String>,
        key: String,
    },
    Key {
        scope: Option<String>,
        service: String,
    },
    IdempotencyKey {
        invocation: String,
    },
    Label {
        name: String,
    },
}

/// The best match so far, and the number of those that are as good except for their age.
#[derive(Default)]
struct Choice {
    best: Option<(Rank, SummarizedInvocation)>,
    equals: usize,
    /// The readings that all matches have in common.
    shared: Option<BTreeSet<Reading>>,
    /// The scope of a target that was left out, because the command does not name it.
    other_scope: Option<String>,
}

/// Targets come first, then unfinished invocations: the oldest, because the others may wait for it. Otherwise the
/// newest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_target: bool,
    is_unfinished: bool,
    by_age: i64,
}

/// The id for an id or a name.
pub(super) async fn resolve(
    server: &Server,
    name: &str,
    scope: Option<&str>,
    purpose: Purpose,
) -> Result<String, Failure> {
    // A well-formed id has no other meaning, even if its invocation is gone.
    if scope.is_none() && name.parse::<InvocationId>().is_ok() {
        return Ok(name.to_owned());
    }
    let only_targets = purpose == Purpose::Change && begins_with_service(server, name).await?;
    let mut choice = Choice::among(server, name, scope, Some("unfinished"), only_targets).await?;
    // A busy key can have millions of completed invocations. They are read only if they can change the result.
    let is_settled = choice.best.as_ref().is_some_and(|(rank, _)| match name.matches('/').count() {
        0 => purpose == Purpose::Read,
        1 => rank.is_target,
        _ => false,
    });
    if !is_settled {
        choice = Choice::among(server, name, scope, None, only_targets).await?;
    }
    choice.prefer_run(server, name, purpose).await?;
    let needed_scope = match &choice.best {
        Some((_, best)) if purpose == Purpose::Change && best.scope.is_some() && is_key_of(name, best) => {
            let is_object = run_handler(server, &best.service).await?.is_none();
            best.scope.as_ref().filter(|_| is_object)
        }
        Some(_) => None,
        None => choice.other_scope.as_ref(),
    };
    if scope.is_none()
        && let Some(needed) = needed_scope
    {
        return Err(Failure::Usage {
            message: format!("cannot change '{name}' without its scope"),
            hint: format!("add a scope, such as `--scope {needed}`; `abide invocations list NAME` shows all"),
        });
    }
    let Some((_, SummarizedInvocation { id, .. })) = choice.best else {
        return Err(Failure::NotFound {
            what: qualified(&format!("an invocation with the name '{name}'"), scope),
            hint: "use a complete id, a key, an idempotency key, the value of a label, `label=value` or `Service/key`"
                .to_owned(),
        });
    };
    if id != name && (choice.equals > 1 || choice.shared.is_some_and(|shared| shared.is_empty())) {
        if purpose == Purpose::Change {
            return Err(Failure::Usage {
                message: format!("several invocations have the name '{name}'"),
                hint: "run `abide invocations list NAME` to find the id, or use `--search NAME` for all".to_owned(),
            });
        }
        note!("showing {id}, one of several with this name; run `abide invocations list NAME` to see all");
    }
    Ok(id)
}

fn is_key_of(name: &str, found: &SummarizedInvocation) -> bool {
    found
        .key
        .as_ref()
        .is_some_and(|key| name == key || name == found.target || name == format!("{}/{key}", found.service))
}

/// Whether a name has the form `Service/key`. It keeps that meaning after the invocations of the key are deleted.
async fn begins_with_service(server: &Server, name: &str) -> Result<bool, Failure> {
    let is_name = |text: &str| text.contains(char::is_alphanumeric) && !text.contains('=');
    let Some((service, _)) = name.split_once('/').filter(|(first, _)| is_name(first)) else {
        return Ok(false);
    };
    let path = route(&["services", service]);
    match server.persistently::<ServiceMetadata>(Method::GET, &path, None).await {
        Ok(service) => Ok(service.ty != ServiceType::Service),
        Err(failure) if failure.has_status(404) => Ok(false),
        // The client may not know whether it exists.
        Err(failure) if failure.has_status(403) => Ok(true),
        Err(failure) => Err(failure),
    }
}

/// The name of the handler that runs a workflow. `None` for other services, and for those that the client cannot read.
async fn run_handler(server: &Server, service: &str) -> Result<Option<String>, Failure> {
    let path = route(&["services", service]);
    match server.persistently::<ServiceMetadata>(Method::GET, &path, None).await {
        Ok(service) => Ok(service
            .handlers
            .into_iter()
            .find(|handler| handler.ty == Some(HandlerType::Workflow))
            .map(|handler| handler.name)),
        Err(failure) if failure.has_status(404) || failure.has_status(403) => Ok(None),
        Err(failure) => Err(failure),
    }
}

fn readings(text: &str, found: &FoundInvocation) -> BTreeSet<Reading> {
    let SummarizedInvocation { id, scope, service, key, handler, .. } = &found.invocation;
    let mut readings = BTreeSet::new();
    if let Some(key) = key {
        if text == key {
            readings.insert(Reading::Key { scope: scope.clone(), service: service.clone() });
        } else if text == format!("{service}/{key}") || text == format!("{service}/{key}/{handler}") {
            readings.insert(Reading::Target { scope: scope.clone(), key: key.clone() });
        }
    }
    if found.idempotency_key.as_deref() == Some(text) {
        readings.insert(Reading::IdempotencyKey { invocation: id.clone() });
    }
    for (name, value) in &found.labels {
        let is_pair = |pair: (&str, &str)| pair.0.eq_ignore_ascii_case(name) && pair.1 == value;
        if text == value || text.split_once('=').is_some_and(is_pair) {
            readings.insert(Reading::Label { name: name.clone() });
        }
    }
    readings
}

impl Choice {
    /// With `only_targets`, a missing scope selects the object outside all scopes.
    async fn among(
        server: &Server,
        name: &str,
        scope: Option<&str>,
        status: Option<&str>,
        only_targets: bool,
    ) -> Result<Self, Failure> {
        let mut pages = Pages::all(Filter {
            search: Some(name.to_owned()),
            scope: scope.map(str::to_owned),
            status: status.map(str::to_owned),
            ..Filter::default()
        });
        let service = name.split('/').next().unwrap_or_default();
        let is_object = only_targets && run_handler(server, service).await?.is_none();
        let mut choice = Self::default();
        while let Some(page) = pages.next(server).await? {
            for found in page {
                let mut readings = readings(name, &found);
                let is_target = matches!(readings.first(), Some(Reading::Target { .. }));
                if is_target && is_object && found.invocation.scope.as_deref() != scope {
                    choice.other_scope = found.invocation.scope;
                } else if is_target || !only_targets {
                    readings.retain(|reading| choice.shared.as_ref().is_none_or(|shared| shared.contains(reading)));
                    choice.shared = Some(readings);
                    choice.add(found.invocation, is_target);
                }
            }
        }
        Ok(choice)
    }

    /// Lets the key of a workflow stand for its run, whatever has become of the calls of its shared handlers.
    async fn prefer_run(&mut self, server: &Server, name: &str, purpose: Purpose) -> Result<(), Failure> {
        let Some((_, SummarizedInvocation { scope, service, key: Some(key), .. })) = &self.best else {
            return Ok(());
        };
        let workflow = format!("{service}/{key}");
        let has_one_key = self.has_one_key();
        let is_key = name == key || name == workflow;
        if !is_key || (purpose == Purpose::Change && !has_one_key) {
            return Ok(());
        }
        let Some(handler) = run_handler(server, service).await? else {
            return Ok(());
        };
        let runs = Self::among(server, &format!("{workflow}/{handler}"), scope.as_deref(), None, true).await?;
        if runs.has_one_key() && runs.best.as_ref().is_some_and(|(_, run)| run.key.as_ref() == Some(key)) {
            self.best = runs.best;
            if has_one_key {
                self.equals = runs.equals;
            }
        }
        Ok(())
    }

    /// Whether all matches belong to the same key of the same service and scope.
    fn has_one_key(&self) -> bool {
        self.shared.iter().flatten().any(|reading| matches!(reading, Reading::Target { .. } | Reading::Key { .. }))
    }

    fn add(&mut self, found: SummarizedInvocation, is_target: bool) {
        let is_unfinished = found.status != "completed";
        let created = found.created_at.0.as_millisecond();
        let class = (is_target, is_unfinished);
        match self.best.as_ref().map(|(best, _)| (best.is_target, best.is_unfinished)) {
            Some(best) if class < best => return,
            Some(best) if class == best => self.equals += 1,
            _ => self.equals = 1,
        }
        let rank = Rank { is_target, is_unfinished, by_age: if is_unfinished { -created } else { created } };
        if self.best.as_ref().is_none_or(|(best, other)| (best, &other.id) < (&rank, &found.id)) {
            self.best = Some((rank, found));
        }
    }
}

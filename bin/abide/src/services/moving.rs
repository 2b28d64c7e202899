//! `abide services move`: moves a group of services from Restate, with their state, results and delayed calls.
//!
//! Each step can be repeated. The delayed calls come last, because only they are removed at the source: until then, a
//! failure lets the source serve again. Start at [`run`].
//!
//! | module | step |
//! | --- | --- |
//! | [`checks`], [`settings`] | what would go wrong, and what differs |
//! | [`unfinished`] | the invocations that have to end at the source |
//! | [`stages`] | how far an earlier command has come |
//! | [`source`], [`freeze`] | reads the source, and brings it to a standstill |
//! | [`results`], [`calls`], [`batch`] | what is sent to Abide |

mod batch;
mod calls;
mod checks;
mod freeze;
mod group;
mod results;
mod settings;
mod source;
mod stages;
mod unfinished;

use abide_terminal::{count, json_lines, note};
use serde_json::json;

use self::group::{Service, Stage, Summary};
use self::results::Early;
use self::source::Source;
use crate::cli::{Cli, MoveServices, target_options};
use crate::failure::{Failure, confirm};
use crate::server::{Server, route};
use crate::state::copy::{self, Differences};

/// Runs `abide services move`.
pub(super) async fn run(abide: &Server, options: &MoveServices, cli: &Cli) -> Result<String, Failure> {
    abide.require_feature("imports", "move services").await?;
    let source = Source::open(options).await?;
    let all = describe(abide, &source, options).await?;
    let (moved, mut group): (Vec<_>, Vec<_>) = all.into_iter().partition(|service| service.stage == Stage::Moved);
    if !moved.is_empty() {
        checks::stays_moved(&source.of(&moved)).await?;
        note!("{} had moved already", names(&moved));
    }
    if group.is_empty() {
        return Ok(report(&Summary::default(), options, cli));
    }
    let source = source.of(&group);
    checks::can_move(abide, &source, &group, options.overwrite, &target_options(&cli.target)).await?;
    settings::list_differences(abide, &source, &group).await?;
    if group.iter().all(|service| service.stage.is_open()) {
        unfinished::wait_for_oldest(&source).await?;
    }
    if options.dry_run {
        return Ok(report(&count_all(&source, &group).await?, options, cli));
    }
    let names = names(&group);
    let mut plan =
        vec![format!("Restate will refuse all calls of {names}, and hand their delayed calls over to Abide")];
    plan.extend(options.overwrite.then(|| format!("the state of {names} in Abide will be replaced")));
    confirm(&plan, cli.yes)?;
    match transfer(abide, &source, &mut group, options, cli).await {
        Ok(summary) => Ok(report(&summary, options, cli)),
        Err(failure) => {
            give_up(abide, &source, &mut group).await;
            Err(failure)
        }
    }
}

async fn describe(abide: &Server, source: &Source, options: &MoveServices) -> Result<Vec<Service>, Failure> {
    let mut services: Vec<Service> = Vec::new();
    for name in &options.services {
        if services.iter().any(|service| service.name == *name) {
            continue;
        }
        let path = route(&["services", name]);
        let at_source = source.get(&path).await?;
        let in_abide = abide.persistently(reqwest::Method::GET, &path, None).await;
        let in_abide = in_abide.map_err(|failure| failure.advise(404, "register the service in Abide first"))?;
        let mut stage = stages::read(abide, name).await?;
        if stage == Stage::Moved && at_source["public"] == true {
            checks::has_gone_back(name, options.overwrite)?;
            stage = Stage::NotBegun;
        }
        services.push(Service { name: name.clone(), at_source, in_abide, stage });
    }
    Ok(services)
}

fn names(services: &[Service]) -> String {
    Vec::from_iter(services.iter().map(|service| &*service.name)).join(", ")
}

async fn count_all(source: &Source, group: &[Service]) -> Result<Summary, Failure> {
    let services = &source.services;
    let objects =
        format!("(select distinct scope, service_name, service_key from state where service_name in {services})");
    Ok(Summary {
        objects: source.count(&objects).await?,
        results: source.count(&source.invocations(&results::condition(group))).await?,
        delayed_calls: source.count(&source.invocations(calls::CONDITION)).await?,
        changed_ids: 0,
    })
}

async fn transfer(
    abide: &Server,
    source: &Source,
    group: &mut [Service],
    options: &MoveServices,
    cli: &Cli,
) -> Result<Summary, Failure> {
    let mut summary = Summary::default();
    stages::advance(abide, group, |_| Stage::Begun).await?;
    let may_have_copies = group.iter().any(|service| service.stage == Stage::Committed);
    // A result never changes, so most can be copied while the source still serves. But Abide ignores a result
    // while it has a copy of that delayed call, so a repeated move removes those copies first.
    let early =
        if may_have_copies { Early::NONE } else { results::copy_early(abide, source, group, &mut summary).await? };
    stages::advance(abide, group, |service| Stage::Closed { was_public: service.at_source["public"] == true }).await?;
    freeze::freeze(source, group).await?;
    let last_end = source.last_end().await?;
    if may_have_copies {
        calls::remove_outdated_copies(abide, source).await?;
    }

    // A run deletes the state and the promises of its key when it expires, so it is listed first and stored last.
    let rest = results::list_rest(source, group, early).await?;
    let with_state = Vec::from_iter(group.iter().filter(|service| service.at_source["ty"] != "Service"));
    for service in with_state {
        let replace = Differences { overwrite: true, delete: true };
        summary.objects += copy::transfer(&options.source.target(), &cli.target, &service.name, replace).await?.objects;
    }
    results::copy_promises(abide, source).await?;
    results::copy(abide, source, rest, &mut summary).await?;
    freeze::check_standstill(source, last_end).await?;

    stages::advance(abide, group, |_| Stage::Committed).await?;
    calls::hand_over(abide, source, &mut summary).await?;
    freeze::check_standstill(source, last_end).await?;
    freeze::resume_queues(source).await?;
    checks::stays_moved(source).await?;
    stages::advance(abide, group, |_| Stage::Moved).await?;
    Ok(summary)
}

/// Lets the source serve again, unless Abide may have taken a call over. Says which server has the services now.
async fn give_up(abide: &Server, source: &Source, group: &mut [Service]) {
    if group.iter().any(|service| service.stage == Stage::Committed) {
        return note!("neither server runs {} until you repeat this command; nothing is lost", names(group));
    }
    let reopened = async {
        freeze::thaw(source, group).await?;
        stages::go_back(abide, group).await
    };
    match reopened.await {
        Ok(()) => {
            note!("nothing was removed from Restate, which still serves {}; do not switch the clients", names(group))
        }
        Err(failure) => note!("Restate may refuse calls of {} until you repeat this command: {failure}", names(group)),
    }
}

fn report(summary: &Summary, options: &MoveServices, cli: &Cli) -> String {
    if summary.changed_ids > 0 {
        note!(
            "{} with idempotency keys got other IDs in Abide; their keys still find them, but their old IDs do not",
            count(summary.changed_ids, "call")
        );
    }
    if cli.json {
        return json_lines([json!(summary)]);
    }
    let objects = count(summary.objects, "object");
    let results = count(summary.results, "result");
    let calls = count(summary.delayed_calls, "delayed call");
    if options.dry_run {
        format!("would move {objects}, {results} and {calls}\n")
    } else {
        format!("moved {objects}, {results} and {calls}; now send the clients to Abide\n")
    }
}

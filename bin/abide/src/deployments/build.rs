//! `abide deployments check -- COMMAND`: checks a *build*, which is code that is not deployed yet. Start at [`check`].
//!
//! [`start`] runs it on this machine, [`replaced`] finds the invocations that it would have to continue, and [`checker`]
//! downloads and replays their journals. The cluster only answers reads, and never connects to the build.

mod checker;
mod replaced;
mod start;

use std::time::Duration;

use abide_admin_types::invocations::FoundInvocation;
use abide_terminal::{count, note};
use futures::stream::{FuturesOrdered, StreamExt as _};
use rustix::process::Signal;

use self::checker::Checker;
use self::replaced::Replaced;
use super::replays::filter_of;
use super::report::{Counts, Report};
use super::traffic::Shares;
use crate::cli::{Check, Cli, Filter};
use crate::failure::Failure;
use crate::invocations::Pages;
use crate::local::log::ServiceLog;
use crate::local::signals::Signals;
use crate::server::Server;

/// The most journals that are checked at once.
const REPLAYS_MAX: usize = 8;
/// The build is killed if it does not stop within this time. It has no work to finish, but `docker run` has to pass the
/// signal on.
const STOP_WITHIN: Duration = Duration::from_secs(3);

pub(super) async fn check(server: &Server, traffic: &Shares, options: &Check, cli: &Cli) -> Result<String, Failure> {
    let filter = filter_of(server, traffic, options).await?;
    let port = start::port(options).await?;
    let mut signals = Signals::new()?;
    // SDKs log an error for each replay, also for a compatible one.
    let log = ServiceLog::new()?;
    let mut process = start::spawn(options, port, &cli.target, &log)?;
    let process_id = process.id();
    let mut has_answered = false;
    let checking = async {
        let (replayer, discovered) = start::discover(options, port, process_id).await?;
        has_answered = true;
        let checker = Checker::new(server, replayer, &discovered)?;
        let replaced = Replaced::load(server, traffic, &discovered.manifest, filter.on.as_deref()).await?;
        replaced.compare_with(&discovered.manifest)?;
        check_all(server, &checker, &replaced, filter, cli.json).await
    };
    let counts = tokio::select! {
        counts = checking => counts,
        code = process.exited() => code.and_then(|code| Err(exited(code))),
        _ = signals.next() => Err(Failure::Negative { message: "the check was interrupted".to_owned(), hint: None }),
    };
    let has_failed = process.has_exited() || !has_answered;
    process.stop_or_kill(Signal::TERM, STOP_WITHIN, &mut signals).await;
    if has_failed {
        log.show("the build");
    }
    let counts = counts?;
    let advice =
        "keep the handlers and steps that these invocations need; to change steps, raise `abide.version`, and branch";
    let advice = (counts.incompatible > 0).then(|| advice.to_owned());
    counts.summary(options, advice, cli.json)
}

fn exited(code: u8) -> Failure {
    Failure::Negative {
        message: format!("the build exited with code {code}"),
        hint: Some("use a command that serves the handlers in the foreground until it is stopped".to_owned()),
    }
}

async fn check_all(
    server: &Server,
    checker: &Checker<'_>,
    replaced: &Replaced,
    filter: Filter,
    json: bool,
) -> Result<Counts, Failure> {
    let mut all = Vec::new();
    for service in replaced.service_names() {
        all.push(Pages::count(server, Filter { service: Some(service), ..filter.clone() }).await?);
    }
    let total = all.iter().map(|pages| pages.count).sum();
    note!("checking {} of {}", count(total as usize, "invocation"), count(all.len(), "service"));
    let mut report = Report::new(total, json);
    let mut elsewhere = 0;
    let checked = async {
        for mut pages in all {
            while let Some(mut page) = pages.next(server).await? {
                let listed = page.len();
                // Completed invocations can have outlived their journals.
                page.retain(|found| found.journal_size > 0);
                let with_journals = page.len();
                page.retain(|found| replaced.runs(&found.invocation));
                elsewhere += with_journals - page.len();
                report.skip(listed - page.len())?;
                check_page(checker, &page, &mut report).await?;
            }
        }
        Ok::<_, Failure>(())
    };
    // The causes up to an error are shown as well.
    let checked = checked.await;
    if elsewhere > 0 {
        note!(
            "skipped {} of other deployments; to check those, add `--from DEPLOYMENT`",
            count(elsewhere, "invocation")
        );
    }
    let counts = report.finish(server)?;
    checked.map(|()| counts)
}

async fn check_page(checker: &Checker<'_>, page: &[FoundInvocation], report: &mut Report) -> Result<(), Failure> {
    let mut waiting = page.iter();
    let mut running = FuturesOrdered::new();
    for found in page {
        for next in waiting.by_ref().take(REPLAYS_MAX - running.len()) {
            running.push_back(checker.check(&next.invocation));
        }
        match running.next().await.expect("each invocation has one check")? {
            Some(result) => report.add(&found.invocation, &result)?,
            None => report.skip(1)?,
        }
    }
    Ok(())
}

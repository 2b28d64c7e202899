//! `abide state copy`: copies the state of a service from another server, and compares both sides.
//!
//! The command keeps no record of its progress. It compares each batch before it writes, so it can be repeated after an
//! interruption. Start at [`run`]. [`listing`] divides the objects into batches, and [`side`] reads and writes them.

mod listing;
mod side;

use std::time::{Duration, Instant};

use abide_terminal::{count, json_lines, note};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;

use self::side::Side;
use crate::cli::{Cli, CopyState, Target};
use crate::failure::{Failure, confirm};

/// Objects that are written concurrently.
const WRITES_MAX: usize = 64;
/// Differences that are reported by name.
const NAMED_MAX: usize = 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A server accepts a change before it applies it. The comparison waits for that this often, a second each time.
const WAITS_MAX: usize = 5;

/// What happens to state of the target that the source does not have.
#[derive(Clone, Copy)]
pub(crate) struct Differences {
    pub(crate) overwrite: bool,
    pub(crate) delete: bool,
}

/// The numbers of objects after a copy, when both sides have the same state.
pub(crate) struct Copied {
    pub(crate) objects: usize,
    copied: usize,
    deleted: usize,
}

/// Runs `abide state copy`.
pub(super) async fn run(options: &CopyState, cli: &Cli) -> Result<String, Failure> {
    let CopyState { service, overwrite, delete, .. } = options;
    let mut transfer = Transfer::open(&options.source.target(), &cli.target, service).await?;
    if transfer.source.deployment == transfer.target.deployment {
        note!("warning: both addresses seem to belong to the same cluster; check `--from` and `--admin`");
    }
    let unfinished = say_what_stays(&transfer.source, service).await?;
    let plan = [
        overwrite.then(|| format!("state of {service} that differs from the source will be replaced")),
        delete.then(|| format!("objects of {service} that have no state in the source will be cleared")),
    ];
    let plan: Vec<String> = plan.into_iter().flatten().collect();
    confirm(&plan, cli.yes || plan.is_empty())?;
    let differences = Differences { overwrite: *overwrite, delete: *delete };
    let Copied { objects, copied, deleted } = transfer.run(differences).await?;
    if cli.json {
        let summary = json!({ "verified": objects, "copied": copied, "deleted": deleted, "unfinished": unfinished });
        return Ok(json_lines([summary]));
    }
    Ok(format!(
        "both servers have the same state in {}: {copied} copied, {deleted} deleted\n",
        count(objects, "object")
    ))
}

/// Makes the state of a service the same on both servers.
pub(crate) async fn transfer(
    from: &Target,
    to: &Target,
    service: &str,
    differences: Differences,
) -> Result<Copied, Failure> {
    Transfer::open(from, to, service).await?.run(differences).await
}

/// Returns the number of unfinished invocations.
async fn say_what_stays(source: &Side<'_>, service: &str) -> Result<usize, Failure> {
    let delayed = source.invocations("status = 'scheduled'").await?;
    let started = source.invocations("status not in ('scheduled', 'completed')").await?;
    let keyed = if source.is_workflow { "true" } else { "idempotency_key is not null" };
    let results = source.invocations(&format!("status = 'completed' and {keyed}")).await?;
    let parts = [
        (started, "unfinished invocation", "which can still change the state"),
        (delayed, "delayed call", "which will run there"),
        (results, "result", "so a retry with an idempotency key or a workflow key would run again"),
    ];
    for (number, noun, consequence) in parts.into_iter().filter(|(number, ..)| *number > 0) {
        note!("the source keeps {} of {service}, {consequence}", count(number, noun));
    }
    if source.is_workflow {
        note!("the source keeps the runs and promises of {service}, so its copied state never expires");
        note!("delete that with `abide state clear {service} KEY`");
    }
    if source.is_workflow || delayed + results > 0 {
        note!("`abide services move` also moves those from Restate to Abide");
    }
    Ok(started + delayed)
}

/// The two servers, and counts of objects.
struct Transfer<'a> {
    source: Side<'a>,
    target: Side<'a>,
    copied: usize,
    deleted: usize,
    different: usize,
    /// Why the target has refused the last object that it has refused.
    refusal: Option<Failure>,
    shown_at: Instant,
}

impl<'a> Transfer<'a> {
    async fn open(from: &Target, to: &Target, service: &'a str) -> Result<Self, Failure> {
        let source = Side::open(from, service).await.map_err(|failure| Failure::Negative {
            message: format!("cannot read the source: {failure}"),
            hint: Some("check the name of the service, `--from`, `--from-token` and `--from-cacert`".to_owned()),
        })?;
        let target = Side::open(to, service).await;
        let target = target.map_err(|failure| failure.advise(404, "register the service in both servers first"))?;
        Ok(Self { source, target, copied: 0, deleted: 0, different: 0, refusal: None, shown_at: Instant::now() })
    }

    async fn run(&mut self, differences: Differences) -> Result<Copied, Failure> {
        self.copy(differences.overwrite).await?;
        if differences.delete {
            self.delete_surplus().await?;
        }
        let objects = self.compare().await?;
        let Self { copied, deleted, different, .. } = *self;
        if different == 0 {
            return Ok(Copied { objects, copied, deleted });
        }
        let hint = match &self.refusal {
            Some(refusal) => refusal.hint(),
            None if differences.overwrite && differences.delete => {
                Some("stop the requests to both servers and repeat the command".to_owned())
            }
            None => Some(
                "stop the requests to both servers and repeat the command; \
                 use `--overwrite` to replace different state, and `--delete` to clear objects that the source lacks"
                    .to_owned(),
            ),
        };
        let message = format!("the servers differ in {}; copied {copied} of {objects}", count(different, "object"));
        Err(Failure::Negative { message, hint })
    }

    async fn copy(&mut self, overwrite: bool) -> Result<(), Failure> {
        let mut listing = self.source.list().await?;
        note!("the source has {}", count(listing.total, "object"));
        while let Some(batch) = listing.next_batch()? {
            let (wanted, found) = tokio::try_join!(self.source.read(&batch), self.target.read_at_most(&batch))?;
            let mut writes = Vec::new();
            for (id, entries) in &wanted {
                let method = match found.get(id) {
                    None => side::Write::Create,
                    Some(Some(found)) if found == entries => continue,
                    Some(Some(found)) if side::is_interrupted(found, entries) => side::Write::Replace,
                    Some(_) if overwrite => side::Write::Replace,
                    Some(_) => continue,
                };
                writes.push(self.target.write(id, entries, method).map(move |written| (id, written)));
            }
            let outcomes: Vec<_> = stream::iter(writes).buffer_unordered(WRITES_MAX).collect().await;
            for (id, written) in outcomes {
                match written {
                    Ok(()) => self.copied += 1,
                    Err(failure) if concerns_all(&failure) => return Err(failure),
                    Err(failure) => {
                        note!("cannot write {}: {failure}", self.target.object(id));
                        self.refusal = Some(failure);
                    }
                }
            }
            self.show("copying", listing.done, listing.total);
        }
        Ok(())
    }

    async fn delete_surplus(&mut self) -> Result<(), Failure> {
        let mut listing = self.target.list().await?;
        let empty = side::Entries::new();
        while let Some(batch) = listing.next_batch()? {
            let surplus = self.source.absent(&batch).await?;
            let writes: Vec<_> = surplus.iter().map(|id| self.target.write(id, &empty, side::Write::Replace)).collect();
            self.deleted += writes.len();
            stream::iter(writes).buffer_unordered(WRITES_MAX).try_collect::<()>().await?;
            self.show("deleting", listing.done, listing.total);
        }
        Ok(())
    }

    /// Reads both sides again, and reports their differences. Returns the number of objects in the source.
    async fn compare(&mut self) -> Result<usize, Failure> {
        let mut waits = if self.copied + self.deleted == 0 { 0 } else { WAITS_MAX };
        let mut listing = self.source.list().await?;
        let mut in_both = 0;
        while let Some(batch) = listing.next_batch()? {
            loop {
                let (wanted, found) = tokio::try_join!(self.source.read(&batch), self.target.read_at_most(&batch))?;
                let different =
                    batch.keys().filter(|id| found.get(*id).map(Option::as_ref) != wanted.get(*id).map(Some));
                let different: Vec<_> = different.collect();
                if different.is_empty() || !wait(&mut waits).await {
                    for id in different {
                        self.report(
                            id,
                            if found.contains_key(id) { "has different state" } else { "is only in the source" },
                        );
                    }
                    in_both += found.len();
                    break;
                }
            }
            self.show("comparing", listing.done, listing.total);
        }
        let mut own = self.target.list().await?;
        while own.total != in_both && wait(&mut waits).await {
            own = self.target.list().await?;
        }
        while own.total != in_both
            && let Some(batch) = own.next_batch()?
        {
            for id in self.source.absent(&batch).await? {
                self.report(&id, "is not in the source");
            }
            self.show("searching for additional objects", own.done, own.total);
        }
        Ok(listing.total)
    }

    fn report(&mut self, id: &listing::Id, difference: &str) {
        self.different += 1;
        if self.different <= NAMED_MAX {
            note!("{} {difference}", self.target.object(id));
        }
    }

    fn show(&mut self, phase: &str, done: usize, total: usize) {
        if self.shown_at.elapsed() >= PROGRESS_INTERVAL {
            self.shown_at = Instant::now();
            note!("{phase}: {done} of {total} objects");
        }
    }
}

/// Whether the target would refuse any other object too.
fn concerns_all(failure: &Failure) -> bool {
    match failure {
        Failure::Unreachable { .. } => true,
        Failure::Rejected(rejection) => matches!(rejection.status, 401 | 403 | 429 | 500..),
        _ => false,
    }
}

/// Uses one of the remaining waits. Returns `false` if none is left.
async fn wait(remaining: &mut usize) -> bool {
    if *remaining == 0 {
        return false;
    }
    *remaining -= 1;
    tokio::time::sleep(Duration::from_secs(1)).await;
    true
}

//! `abide state copy`: copies the state of a service from another server, and compares both sides.
//!
//! The command keeps no record of its progress. It compares each batch before it writes, so it can be repeated after an
//! interruption. Start at [`run`]. [`listing`] divides the objects into batches, and [`side`] reads and writes them.

mod listing;
mod side;

use std::time::{Duration, Instant};

use abide_terminal::{count, json_lines, note};
use futures::{StreamExt as _, TryStreamExt as _, stream};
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

/// Runs `abide state copy`.
pub(super) async fn run(options: &CopyState, cli: &Cli) -> Result<String, Failure> {
    let from = Target {
        admin: options.from.clone(),
        ingress: options.from.clone(),
        token: options.from_token.clone(),
        cacert: options.from_cacert.clone(),
    };
    let service = &options.service;
    let source = Side::open(&from, service).await.map_err(|failure| Failure::Negative {
        message: format!("cannot read the source: {failure}"),
        hint: Some("check the name of the service, `--from`, `--from-token` and `--from-cacert`".to_owned()),
    })?;
    let target = Side::open(&cli.target, service).await;
    let target = target.map_err(|failure| failure.advise(404, "register the service in both servers first"))?;
    if source.deployment == target.deployment {
        note!("warning: both addresses seem to belong to the same cluster; check `--from` and `--admin`");
    }
    if target.is_workflow {
        note!(
            "warning: the copied state of a workflow never expires, and a new run with the same key would read it; \
             delete it with `abide state clear {service} KEY` when it is no longer needed"
        );
    }
    let plan = [
        options.overwrite.then(|| format!("state of {service} that differs from the source will be replaced")),
        options.delete.then(|| format!("objects of {service} that have no state in the source will be cleared")),
    ];
    let plan: Vec<String> = plan.into_iter().flatten().collect();
    confirm(&plan, cli.yes || plan.is_empty())?;

    warn_of_unfinished(&source, service).await?;
    let mut transfer = Transfer { source, target, copied: 0, deleted: 0, different: 0, shown_at: Instant::now() };
    transfer.copy(options.overwrite).await?;
    if options.delete {
        transfer.delete_surplus().await?;
    }
    let objects = transfer.compare().await?;
    let unfinished = warn_of_unfinished(&transfer.source, service).await?;

    let Transfer { copied, deleted, different, .. } = transfer;
    if different > 0 {
        let hint = "stop the requests to both servers and repeat the command; \
                    use `--overwrite` to replace different state, and `--delete` to clear objects that the source lacks";
        return Err(Failure::Negative {
            message: format!("the servers differ in {}; copied {copied} of {objects}", count(different, "object")),
            hint: Some(hint.to_owned()),
        });
    }
    if cli.json {
        let summary = json!({ "verified": objects, "copied": copied, "deleted": deleted, "unfinished": unfinished });
        return Ok(json_lines([summary]));
    }
    Ok(format!(
        "both servers have the same state in {}: {copied} copied, {deleted} deleted\n",
        count(objects, "object")
    ))
}

async fn warn_of_unfinished(source: &Side<'_>, service: &str) -> Result<usize, Failure> {
    let unfinished = source.unfinished().await?;
    if unfinished > 0 {
        let invocations = count(unfinished, "unfinished invocation");
        note!("warning: the source has {invocations} of {service}, so its state can still change");
    }
    Ok(unfinished)
}

/// The two servers, and counts of objects.
struct Transfer<'a> {
    source: Side<'a>,
    target: Side<'a>,
    copied: usize,
    deleted: usize,
    different: usize,
    shown_at: Instant,
}

impl Transfer<'_> {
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
                writes.push(self.target.write(id, entries, method));
            }
            self.copied += writes.len();
            stream::iter(writes).buffer_unordered(WRITES_MAX).try_collect::<()>().await?;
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

/// Uses one of the remaining waits. Returns `false` if none is left.
async fn wait(remaining: &mut usize) -> bool {
    if *remaining == 0 {
        return false;
    }
    *remaining -= 1;
    tokio::time::sleep(Duration::from_secs(1)).await;
    true
}

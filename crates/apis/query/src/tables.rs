//! Defines all tables, with their columns in the order of `SELECT *`.

mod audit;
mod cluster;
mod instances;
mod invocations;
mod journal;
mod objects;
mod queues;
mod registry;
mod schedules;
mod streams;
mod vqueues;

use crate::provider::Tables;
use crate::source::Sources;

pub(crate) fn all(sources: &Sources) -> Tables {
    let mut tables = Tables::new();
    invocations::add(&mut tables, sources);
    journal::add(&mut tables, sources);
    objects::add(&mut tables, sources);
    registry::add(&mut tables, sources);
    schedules::add(&mut tables, sources);
    streams::add(&mut tables, sources);
    instances::add(&mut tables, sources);
    queues::add(&mut tables, sources);
    vqueues::add(&mut tables, sources);
    cluster::add(&mut tables, sources);
    audit::add(&mut tables, sources);
    tables
}

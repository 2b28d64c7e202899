//! Serves streams: [`Writers`] proposes the commands of clients, [`Readers`] answers reads, and [`check_call`] prepares
//! what handlers write.

mod calls;
mod readers;
mod writers;

pub(super) use self::calls::check_call;
pub(super) use self::readers::Readers;
pub(super) use self::writers::Writers;

//! Reads the stores of partitions outside of their tasks: pages of rows for queries, and whole states for other
//! replicas.

mod indexes;
mod page;
mod scan;
mod selection;
mod transfer;
mod unpacked;
mod whole;

pub(crate) use scan::Scans;
pub(crate) use transfer::{PIECE_WITHIN, Transfers, pay_for_piece, rows_of, unavailable};

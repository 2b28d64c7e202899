//! Brings the rows of earlier releases up to date. In a new partition, this code finds no rows and finishes at once.

mod backfill;
pub(crate) mod indexed;

//! Outages that last beyond the replacement delay.

mod former_stores;
mod site;
mod waiting;

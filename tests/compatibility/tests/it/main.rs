//! Tests that the data and the interfaces of released versions keep working.

mod code_versions;
mod data;
mod floor;
mod grants;
mod grown;
mod interface;
mod metadata;
mod retentions;
mod rolling;
mod tools;

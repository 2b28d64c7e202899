//! Tests with real servers.

#![allow(clippy::unwrap_used, reason = "tests")]

mod abide;
mod accepted;
mod age;
mod backlog;
mod backups;
mod bad_input;
mod bounds;
mod damage;
mod failover;
mod faults;
mod growing;
mod hostile_endpoint;
mod hostile_traffic;
mod hot_spots;
mod id_tokens;
mod ingestion;
mod ingress;
mod interventions;
mod lifecycle;
mod limits;
mod memory;
mod metrics;
mod observability;
mod official_cli;
mod operator;
#[cfg(target_os = "linux")]
mod priorities;
mod proxies;
mod query;
mod rates;
mod recovery;
mod registration;
mod registry;
mod releases;
mod reload;
mod scaling;
mod schedules;
mod scheduling;
mod service_keys;
mod shortages;
mod sizing;
mod snapshots;
mod storage;
mod streams;
mod supervision;
mod surroundings;
mod tenants;
mod tls;
mod tracing;
mod web_ui;

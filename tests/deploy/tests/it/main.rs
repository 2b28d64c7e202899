//! Tests of the documentation and of the files for deployments.

#![allow(clippy::unwrap_used, reason = "tests")]

mod cluster_script;
mod docs;
mod image;
mod languages;
mod manual;
mod nginx;
mod prerequisites;
mod recipes;
mod release;
mod repository;
mod service_releases;

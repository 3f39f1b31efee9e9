//! Tests over real sockets, scripts and the tidy rules.
#![allow(clippy::unwrap_used)] // the location of a panic shows what went wrong

mod admin_token;
mod bench;
mod command_list;
mod command_surface;
mod conditions;
mod console;
mod containers;
mod contexts;
mod copies;
mod data_dirs;
mod decoders;
#[cfg(feature = "operator")]
mod docs;
mod dropped_zxids;
mod encodings;
mod full_disk;
mod guests;
mod hardening;
mod inspection;
#[cfg(feature = "operator")]
mod kubernetes_contexts;
mod laptop;
mod local;
mod logs;
#[cfg(feature = "operator")]
mod manifests;
mod member_report;
mod members;
mod new_disks;
#[cfg(feature = "operator")]
mod objects;
mod observers;
mod operations;
mod passwords;
mod peers;
mod purge;
mod recipes;
mod recover;
mod relay;
mod secured_commands;
mod server;
mod settings;
mod setup;
mod shell;
mod standbys;
mod start;
mod status;
mod tenant_admin;
mod tenants;
mod testing;
#[path = "../testkit/mod.rs"]
mod testkit;
mod tidy;
mod tls;
mod tools;
mod traps;
#[cfg(target_os = "linux")]
mod watchdog;
mod zookeeper_dirs;

//! Promises of the real binary: real processes, real sockets, real files.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    unreachable_pub
)]

mod admission;
mod any_node;
mod auth;
mod autoscale;
mod backlog;
mod bench;
mod cli;
mod cli_auth;
mod cli_autoscaler;
mod cli_exact;
mod cli_input;
mod cli_schemas;
mod cli_subscriptions;
mod clocks;
mod cluster;
mod compaction;
mod conservation;
mod console;
mod console_accessibility;
mod console_auth;
mod console_autoscaler;
mod console_cluster;
mod console_compaction;
mod console_data;
mod console_groups;
mod console_kafka;
mod console_lists;
mod console_object_store;
mod console_proxy;
mod console_republish;
mod console_schemas;
mod console_sign_on;
mod console_subscriptions;
mod console_team;
mod consumer_health;
mod consumers;
mod crash;
mod disk_full;
mod downstream;
mod encryption;
mod exact_input;
mod faces;
mod fake_clock;
mod first_start;
mod followers;
mod guides;
mod heartbeats;
mod idempotence;
mod journal;
mod kafka_clients;
mod kafka_suites;
mod kafka_wire;
mod kubernetes;
mod lag;
mod local_cluster;
mod long_bodies;
mod long_lists;
mod lost_files;
mod lost_volumes;
mod memory;
mod messages;
mod moves;
mod nodes;
mod object_store;
mod operations;
mod passing_conditions;
mod problems;
mod push;
mod query_options;
mod queue_exits;
mod queues;
mod real_input;
mod recover;
mod redrive;
mod registry;
mod registry_clients;
mod release_packages;
mod schedules;
mod sdk_python;
mod sdk_typescript;
mod sharing;
mod shell;
mod sqs;
mod sqs_clients;
mod start_times;
mod streams;
mod support;
mod third_party;
mod timers;
mod tls;
mod topic_schemas;
mod trace_context;
mod trio;
mod upgrade;
mod webdriver;
mod whole;
mod workers;

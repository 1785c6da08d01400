//! Object storage, restore and backup, against MinIO on loopback or a directory.

mod api;
mod backup;
mod cluster;
mod commits;
mod contents;
mod deletion;
mod encryption;
mod faults;
mod kill;
mod markers;
mod minio;
mod proxy;
mod queues;
mod readers;
mod redrive;
mod repair;
mod restore;
mod schedules;
mod settings;
mod shutdown;
mod site;
mod start;
mod transactions;
mod untiered;
mod vendors;
mod ways_out;

//! A node's files: crashes, the journal, full disks, lost files and compaction.

pub mod compaction;
pub mod crash;
mod disk_full;
mod journal;
mod lost_files;

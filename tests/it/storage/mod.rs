//! A node's files: crashes, the journal, full disks, lost files and compaction.

pub mod compaction;
mod disk_full;
mod journal;
mod lost_files;

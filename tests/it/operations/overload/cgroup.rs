//! A memory limit that the kernel enforces, as in a container.

use std::fs;
use std::path::{Path, PathBuf};

/// A cgroup below that of this test. It is removed when dropped, so its processes must have ended by then.
pub(super) struct Cgroup(PathBuf);

impl Cgroup {
    /// None if this process may not create one with a memory limit.
    pub(super) fn with_limit(bytes: u64) -> Option<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        own.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            let (root, file) = match controllers {
                "" => ("/sys/fs/cgroup", "memory.max"),
                "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
                _ => return None,
            };
            let name = format!("pilgrimage-test-{}", uuid::Uuid::new_v4());
            let directory = Path::new(root).join(path).join(name);
            fs::create_dir(&directory).ok()?;
            let group = Self(directory);
            // Only the kernel creates this file. Without it, the directory is an ordinary one.
            let limit = Some(group.0.join(file)).filter(|it| it.exists())?;
            fs::write(limit, bytes.to_string()).ok()?;
            Some(group)
        })
    }

    pub(super) fn add(&self, pid: u32) {
        fs::write(self.0.join("cgroup.procs"), pid.to_string()).unwrap();
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

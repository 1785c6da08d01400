//! Everything that differs between Linux and macOS.
//!
//! A flush needs nothing here: on macOS, where `fsync` leaves data in the drive's cache, `File::sync_data` and
//! `File::sync_all` use `F_FULLFSYNC`. SQLite does so with `PRAGMA fullfsync`.

use std::fs::{self, File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// A constant instead of attributes, so that a build on either system type-checks both branches.
const IS_MACOS: bool = cfg!(target_os = "macos");

/// Extends a file to `len` bytes of reserved blocks. Does nothing where blocks cannot be reserved.
pub(crate) fn allocate(file: &File, len: u64) -> io::Result<()> {
    let have = file.metadata()?.len();
    // On macOS, rustix reserves all of `len` beyond the blocks that the file already has.
    if len <= have || (IS_MACOS && 0 < have) {
        return Ok(());
    }
    match rustix::fs::fallocate(file, FallocateFlags::empty(), have, len - have) {
        // The first two are the same number only on Linux.
        Err(error) if [Errno::OPNOTSUPP, Errno::NOTSUP, Errno::NOSYS].contains(&error) => Ok(()),
        done => Ok(done?),
    }
}

/// Frees the blocks of a part of a file, which then reads as zeros.
#[cfg(target_os = "linux")]
pub(crate) fn punch_hole(file: &File, range: Range<u64>) -> io::Result<()> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    let len = range.end - range.start;
    Ok(rustix::fs::fallocate(file, flags, range.start, len)?)
}

/// Fails: on macOS the system call needs `unsafe`.
#[cfg(not(target_os = "linux"))]
pub(crate) fn punch_hole(_: &File, _: Range<u64>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Evicts a file's clean pages from the page cache.
#[cfg(target_os = "linux")]
pub(crate) fn drop_cache(file: &File) {
    // Only advice: a file system that ignores it serves the same bytes.
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

/// Does nothing: macOS evicts a file's pages only through a memory mapping, which needs `unsafe`.
#[cfg(not(target_os = "linux"))]
pub(crate) fn drop_cache(_: &File) {}

/// A text that differs between a file and a copy of it. It is stored, so its format is fixed.
pub fn file_identity(file: &Metadata) -> String {
    let born = file.created().ok();
    match born.and_then(|born| born.duration_since(UNIX_EPOCH).ok()) {
        // Copies on macOS can keep the birth time.
        Some(born) if IS_MACOS => format!("born {} inode {}", born.as_nanos(), file.ino()),
        // Preferred, because inode numbers are reused.
        Some(born) => format!("born {}", born.as_nanos()),
        None => format!("inode {}", file.ino()),
    }
}

/// A text that changes whenever the machine boots; empty if it is unknown. Blocking.
pub fn boot_id() -> String {
    if IS_MACOS {
        static ID: LazyLock<Option<String>> = LazyLock::new(|| sysctl("kern.bootsessionuuid"));
        ID.clone().unwrap_or_default()
    } else {
        fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
    }
}

/// The time since the machine booted, including the time that it slept.
pub fn uptime() -> Duration {
    #[cfg(target_os = "linux")]
    let id = ClockId::Boottime;
    // Unlike Linux's, the monotonic clock of macOS advances during sleep.
    #[cfg(not(target_os = "linux"))]
    let id = ClockId::Monotonic;
    Duration::try_from(clock_gettime(id)).unwrap_or_default()
}

/// The CPU time that all threads of this process have used.
pub fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// The resident memory of this process in bytes; 0 on macOS.
pub fn resident_memory() -> u64 {
    status_bytes("VmRSS:")
}

/// The part of [`resident_memory`] that no file backs, so that the kernel cannot drop it.
pub fn anonymous_memory() -> u64 {
    status_bytes("RssAnon:")
}

fn status_bytes(field: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|rest| rest.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// The lowest hard memory limit of this process's cgroup and its visible ancestors; none on macOS. Blocking.
pub fn cgroup_memory_limit() -> Option<u64> {
    memory_limit_below(
        Path::new("/sys/fs/cgroup"),
        &fs::read_to_string("/proc/self/cgroup").ok()?,
    )
}

/// Likewise the lowest `memory.high`, above which version 2 throttles a process instead of killing it.
pub fn cgroup_memory_high() -> Option<u64> {
    memory_high_below(
        Path::new("/sys/fs/cgroup"),
        &fs::read_to_string("/proc/self/cgroup").ok()?,
    )
}

/// A cgroup and its ancestors. There are none if it is outside the namespace, whose limits then do not apply.
fn visible_cgroups(path: &str) -> impl Iterator<Item = &Path> {
    let is_inside = !Path::new(path).starts_with("..");
    Path::new(path).ancestors().filter(move |_| is_inside)
}

fn memory_high_below(root: &Path, cgroups: &str) -> Option<u64> {
    let path = cgroups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    visible_cgroups(path)
        .filter_map(|group| fs::read_to_string(root.join(group).join("memory.high")).ok())
        .filter_map(|text| text.trim().parse::<u64>().ok())
        .min()
}

/// A container may have its own cgroup mounted at `root`, whatever path `cgroups` gives.
fn memory_limit_below(root: &Path, cgroups: &str) -> Option<u64> {
    let limits = cgroups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let read = |group, file| fs::read_to_string(root.join(group).join(file)).ok();
        let limits = visible_cgroups(path).flat_map(|group| {
            // In version 1, only this line shows the limits of the groups above a container's own.
            let inherited = read(group, "memory.stat").and_then(|stat| {
                let mut lines = stat.lines();
                let limit = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
                limit.map(str::to_owned)
            });
            [read(group, file), inherited]
        });
        limits
            .filter_map(|text| text?.trim().parse::<u64>().ok())
            .min()
    });
    // Version 1 has a huge number where version 2 has "max".
    limits.min().filter(|bytes| *bytes < 1 << 60)
}

/// The kernel's tables of IPv4 and IPv6 TCP sockets, as in proc_net_tcp(5); empty on macOS. Blocking.
pub fn tcp_tables() -> [String; 2] {
    ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default())
}

/// Makes writes to a TCP socket wait while the kernel holds about `bytes` that it has not sent. Linux otherwise takes
/// megabytes for a peer that does not read.
#[cfg(target_os = "linux")]
pub fn limit_unsent(socket: &socket2::Socket, bytes: u32) {
    // The socket works without it.
    let _ = socket.set_tcp_notsent_lowat(bytes);
}

/// Does nothing: socket2 offers the option only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn limit_unsent(_: &socket2::Socket, _: u32) {}

/// Raises this process's limit of open files as far as the system allows.
///
/// # Errors
/// Those of the operating system.
pub fn raise_file_limit() -> io::Result<()> {
    /// The limit that setrlimit(2) of macOS recommends.
    const OPEN_MAX: u64 = 10_240;
    // The hard limit of macOS is usually "unlimited", but its kernel has a maximum.
    let kernel_maximum = IS_MACOS.then(|| {
        let files = sysctl("kern.maxfilesperproc").and_then(|files| files.parse().ok());
        files.unwrap_or(OPEN_MAX)
    });
    let limit = getrlimit(Resource::Nofile);
    let highest = highest_limit(limit, kernel_maximum);
    if highest != limit {
        setrlimit(Resource::Nofile, highest)?;
    }
    Ok(())
}

/// `None` is unlimited. A soft limit above the kernel's maximum is lowered, because caches are sized by it.
fn highest_limit(limit: Rlimit, kernel_maximum: Option<u64>) -> Rlimit {
    Rlimit {
        current: limit.maximum.into_iter().chain(kernel_maximum).min(),
        ..limit
    }
}

/// A kernel variable of macOS. It runs the program, because the system call needs `unsafe`.
fn sysctl(name: &str) -> Option<String> {
    let output = Command::new("/usr/sbin/sysctl").args(["-n", name]).output();
    let output = output.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_memory_limit_above_a_cgroup_counts_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let limit = |cgroups| memory_limit_below(root.path(), cgroups);
        write("pod/node/memory.max", "max\n");
        write("memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(limit("4:memory:/docker/1\n0::/pod/node\n"), None);
        write("pod/memory.max", "500\n");
        write("memory/memory.limit_in_bytes", "300\n");
        assert_eq!(limit("0::/pod/node\n"), Some(500));
        assert_eq!(limit("4:memory:/docker/1\n1:cpu:/\n0::/\n"), Some(300));
        let stat = "cache 1\nhierarchical_memory_limit 200\nhierarchical_memsw_limit 100\n";
        write("memory/memory.stat", stat);
        assert_eq!(limit("4:memory:/docker/1\n"), Some(200));
    }

    #[test]
    fn both_limits_of_version_2_apply_to_the_descendants_in_a_namespace() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        for (group, max, high) in [
            ("", "900", "max"),
            ("a", "max", "400"),
            ("a/b", "800", "600"),
        ] {
            let group = root.join(group);
            fs::create_dir_all(&group).unwrap();
            fs::write(group.join("memory.max"), format!("{max}\n")).unwrap();
            fs::write(group.join("memory.high"), format!("{high}\n")).unwrap();
        }
        for (cgroups, max, high) in [
            ("0::/\n", Some(900), None),
            ("0::/a/b\n", Some(800), Some(400)),
            ("1:cpu:/\n0::/a/no-controller\n", Some(900), Some(400)),
            ("0::/../sibling\n", None, None),
        ] {
            assert_eq!(memory_limit_below(root, cgroups), max, "{cgroups}");
            assert_eq!(memory_high_below(root, cgroups), high, "{cgroups}");
        }
    }

    #[test]
    fn the_file_limit_becomes_the_lower_of_the_hard_limit_and_the_kernels_maximum() {
        for (current, maximum, kernel_maximum, expected) in [
            (Some(1024), Some(524_288), None, Some(524_288)),
            (Some(256), None, Some(61_440), Some(61_440)),
            (Some(256), Some(4096), Some(61_440), Some(4096)),
            (None, None, Some(61_440), Some(61_440)),
            (None, None, None, None),
        ] {
            let limit = highest_limit(Rlimit { current, maximum }, kernel_maximum);
            assert_eq!((limit.current, limit.maximum), (expected, maximum));
        }
    }

    #[test]
    fn allocating_extends_an_empty_file_and_never_shortens_one() {
        let file = tempfile::tempfile().unwrap();
        for len in [8192, 4096] {
            allocate(&file, len).unwrap();
            assert_eq!(file.metadata().unwrap().len(), 8192);
        }
    }

    #[test]
    fn a_file_keeps_its_identity_when_renamed_and_a_copy_gets_another() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let identity = |name: &str| file_identity(&path(name).metadata().unwrap());
        fs::write(path("new"), "contents").unwrap();
        let original = identity("new");
        fs::rename(path("new"), path("original")).unwrap();
        assert_eq!(identity("original"), original);

        // Files that are created within one tick of the kernel share a birth time.
        let deadline = uptime() + Duration::from_secs(60);
        loop {
            fs::copy(path("original"), path("copy")).unwrap();
            if identity("copy") != original {
                break;
            }
            assert!(uptime() < deadline, "every copy is {original}");
            fs::remove_file(path("copy")).unwrap();
        }
    }

    #[test]
    fn the_system_reports_its_boot_and_the_usage_of_this_process() {
        uuid::Uuid::parse_str(boot_id().trim()).unwrap();
        assert!(!uptime().is_zero());
        assert!(!cpu_time().is_zero());
        assert_eq!(resident_memory() == 0, IS_MACOS);
        assert_eq!(anonymous_memory() == 0, IS_MACOS);
    }
}

//! Keeps other local users out of the directories that hold records and secrets.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::disk::{StdDisk, create_dirs};

const OTHERS: u32 = 0o007;
const STICKY: u32 = 0o1000;

/// Creates a directory with mode 0700, and its parents as usual. Blocking.
///
/// # Errors
/// When it cannot be created.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    create_dirs(&StdDisk, dir)?;
    // Some file systems have no modes. `close_to_others` reports that.
    let _ = fs::set_permissions(dir, Permissions::from_mode(0o700));
    Ok(())
}

/// Takes the access of others from a directory, and leaves that of its group. Blocking.
pub fn close_to_others(dir: &Path) {
    let close = || match fs::metadata(dir)?.permissions().mode() {
        mode if mode & OTHERS == 0 => Ok(()),
        // Other programs depend on a directory such as /tmp.
        mode if mode & STICKY != 0 => Err(io::Error::other("all users share it")),
        mode => fs::set_permissions(dir, Permissions::from_mode(mode & !OTHERS)),
    };
    if let Err(error) = close() {
        tracing::warn!(dir = %dir.display(), %error, "cannot close this directory to other local users: use one inside it");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_access_of_others_goes_and_a_shared_directory_stays() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("a/b");
        let mode = || fs::metadata(&dir).unwrap().permissions().mode() & 0o1777;
        create_private_dir(&dir).unwrap();
        assert_eq!(mode(), 0o700);
        for (before, after) in [(0o755, 0o750), (0o777, 0o770), (0o1777, 0o1777)] {
            fs::set_permissions(&dir, Permissions::from_mode(before)).unwrap();
            close_to_others(&dir);
            assert_eq!(mode(), after);
        }
    }
}

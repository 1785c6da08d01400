//! The tar stream of a backup, as the node writes it and the client reads it.

use bytes::Bytes;
use tar::{EntryType, Header};

/// The size of a header. Files are padded to a multiple of it.
pub const BLOCK_BYTES: usize = 512;
/// The file that holds the problem document of a backup that failed after its response had begun.
pub const ERROR_FILE: &str = "ERROR.json";
/// The two empty blocks that end an archive.
pub const END: &[u8] = &[0; 2 * BLOCK_BYTES];

/// A file's header, contents and padding. `modified` is in seconds since 1970.
///
/// # Errors
/// The path is not relative, or is too long.
pub fn entry(path: &str, contents: Bytes, modified: u64) -> std::io::Result<[Bytes; 3]> {
    let mut header = Header::new_ustar();
    header.set_path(path)?;
    header.set_entry_type(EntryType::Regular);
    header.set_size(contents.len() as u64);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(modified);
    header.set_cksum();
    let padding = Bytes::from_static(&END[..padding(contents.len())]);
    Ok([Bytes::copy_from_slice(header.as_bytes()), contents, padding])
}

/// The bytes that follow a file of this size.
pub fn padding(size: usize) -> usize {
    size.next_multiple_of(BLOCK_BYTES) - size
}

/// The path and size of the file that this header announces; none if it is not the header of a regular file.
pub fn parse_header(block: &[u8; BLOCK_BYTES]) -> Option<(String, u64)> {
    let header = Header::from_byte_slice(block);
    let mut checked = header.clone();
    checked.set_cksum();
    if header.cksum().ok()? != checked.cksum().ok()? || !header.entry_type().is_file() {
        return None;
    }
    let path = String::from_utf8(header.path_bytes().into_owned()).ok()?;
    Some((path, header.entry_size().ok()?))
}

/// Whether a backup has files of such a path. No such path leaves the backup's directory.
pub fn is_in_layout(path: &str) -> bool {
    let is_plain = |name: &&str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_allowed)
    };
    let names: Vec<&str> = path.split('/').collect();
    let is_known = matches!(
        names[..],
        ["owner" | "restore-points", _] | ["topics", _, _, _]
    );
    is_known && names.iter().all(is_plain)
}

/// Whether this is the restore point, which is a backup's last file.
pub fn is_restore_point(path: &str) -> bool {
    path.starts_with("restore-points/")
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn entries_form_a_tar_archive_of_private_files() {
        let files = [0, 1, 512, 513].map(|size| (format!("owner/{size}"), vec![7; size]));
        let entries = files
            .iter()
            .map(|(path, contents)| entry(path, contents.clone().into(), 1).unwrap().concat());
        let bytes: Vec<u8> = entries.chain([END.to_vec()]).flatten().collect();
        let mut archive = tar::Archive::new(&bytes[..]);
        let read = archive.entries().unwrap().map(|file| {
            let (mut file, mut contents) = (file.unwrap(), Vec::new());
            file.read_to_end(&mut contents).unwrap();
            assert_eq!(file.header().mode().unwrap(), 0o600);
            let (path, size) = parse_header(file.header().as_bytes()).unwrap();
            assert_eq!(size, contents.len() as u64);
            (path, contents)
        });
        assert_eq!(read.collect::<Vec<_>>(), files);
    }

    #[test]
    fn a_corrupt_header_is_refused() {
        let [header, ..] = entry("owner/1", Bytes::new(), 1).unwrap();
        let mut block: [u8; BLOCK_BYTES] = header[..].try_into().unwrap();
        block[6] = b'2';
        assert_eq!(parse_header(&block), None);
        assert_eq!(parse_header(&[b'x'; BLOCK_BYTES]), None);
    }

    #[test]
    fn only_the_paths_of_the_layout_are_taken() {
        for path in ["owner/01", "restore-points/1-2", "topics/a-b/0/1-2.data"] {
            assert!(is_in_layout(path), "{path}");
        }
        for path in [
            "",
            "owner",
            "owner/",
            "/owner/1",
            "owner/..",
            "owner/1/2",
            "topics/../../x",
            "topics/a//b",
            "topics/a/0/b\\c",
            "metadata.db",
        ] {
            assert!(!is_in_layout(path), "{path}");
        }
    }
}

//! Finds and reads the files of `-f`, and joins their definitions.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use pilgrimage_core::text_file;

use super::blanks::{self, Blank};
use super::format::Format;
use super::model::{Definitions, Mistake, refusal};
use super::{file, secrets};
use crate::failure::Failure;

const EXTENSIONS: [&str; 3] = [".yaml", ".yml", ".json"];
/// The endings of notes and spare copies. No template has them, and no definitions are missing with them.
const INERT: [&str; 8] = [
    ".md",
    ".txt",
    ".bak",
    ".orig",
    ".old",
    ".example",
    ".sample",
    ".disabled",
];
const STDIN: &str = "-";
/// As for a file.
const STDIN_BYTES: u64 = 4 << 20;
/// Most files and directories, so that a wrong directory is refused quickly.
const PATHS: usize = 20_000;

/// A file, with its objects or its mistakes.
struct Source {
    path: PathBuf,
    /// Whether `-f` names the file itself, and not its directory.
    is_named: bool,
    read: Result<Definitions, Vec<Mistake>>,
    blanks: Vec<Blank>,
}

fn directory(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// A pipe has no canonical path.
fn identity(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("read {}: {error}", path.display()))
}

pub(super) fn read(
    format: &Format,
    paths: &[PathBuf],
) -> Result<(Definitions, Vec<Blank>), Failure> {
    let mut all_blanks = Vec::new();
    let (mut sources, mut seen) = (Vec::new(), BTreeSet::new());
    for given in paths {
        let is_named = !given.is_dir();
        let files = if is_named {
            vec![given.clone()]
        } else {
            files_in(given, &mut all_blanks)?
        };
        for path in files {
            if seen.insert(identity(&path)) {
                let (name, text) = text(&path).map_err(|error| unreadable(&path, &error))?;
                let read = file::read(format, &name, &text);
                sources.push(Source {
                    path,
                    is_named,
                    read,
                    blanks: blanks::in_file(&name, &text),
                });
            }
        }
    }
    // A directory may also hold the schemas and secrets that its definitions refer to.
    let mut referenced = BTreeSet::new();
    for source in &sources {
        for path in source.read.iter().flat_map(secrets::referenced_files) {
            referenced.insert(identity(&directory(&source.path).join(path)));
        }
    }
    sources.retain(|it| it.is_named || !referenced.contains(&identity(&it.path)));
    let (mut all, mut mistakes) = (Definitions::new(), Vec::new());
    for Source {
        path, read, blanks, ..
    } in sources
    {
        all_blanks.extend(blanks);
        match read {
            Ok(mut definitions) => {
                mistakes.extend(secrets::resolve(&mut definitions, directory(&path)));
                for (id, wanted) in definitions {
                    mistakes.extend(file::add(&mut all, id, wanted));
                }
            }
            Err(more) => mistakes.extend(more),
        }
    }
    match mistakes.is_empty() {
        true => Ok((all, all_blanks)),
        false => Err(refusal(mistakes)),
    }
}

/// A file's name in messages, and its text.
fn text(path: &Path) -> io::Result<(String, String)> {
    if path.as_os_str() != STDIN {
        return Ok((path.display().to_string(), text_file::read(path)?));
    }
    let mut bytes = Vec::new();
    let length = io::stdin().take(STDIN_BYTES + 1).read_to_end(&mut bytes)?;
    if STDIN_BYTES < length as u64 {
        return Err(io::Error::other("the input is larger than 4 MiB"));
    }
    Ok(("stdin".into(), text_file::decode(bytes)?))
}

/// Whether a template such as `templates/a.yaml.j2` has its output beside its directory, or in a neighbour of that.
fn is_rendered(template: &Path, files: &[PathBuf]) -> bool {
    let dir = directory(template);
    let is_output = |file: &PathBuf| {
        file.file_name() == template.file_stem() && file.starts_with(directory(dir))
    };
    dir.ends_with("templates") && files.iter().any(is_output)
}

/// The YAML and JSON files below a directory. Leaving out subdirectories would let `--prune` delete their objects.
fn files_in(root: &Path, blanks: &mut Vec<Blank>) -> Result<Vec<PathBuf>, Failure> {
    let (mut files, mut open, mut seen) = (Vec::new(), vec![root.to_owned()], BTreeSet::new());
    let mut without_output = Vec::new();
    while let Some(dir) = open.pop() {
        if !seen.insert(identity(&dir)) {
            continue;
        }
        let (mut is_blank, mut templates) = (true, Vec::new());
        for entry in dir.read_dir().map_err(|it| unreadable(&dir, &it))? {
            let entry = entry.map_err(|it| unreadable(&dir, &it))?;
            let name = entry.file_name().to_string_lossy().to_lowercase();
            // Other files, such as schemas or secrets, give a directory its purpose. A template such as a.yaml.j2 does not.
            let is_inert = INERT.iter().any(|it| name.ends_with(it));
            if !name.starts_with('.') {
                is_blank &=
                    !is_inert && EXTENSIONS.iter().any(|it| name.contains(&format!("{it}.")));
                templates.push(entry.path());
            }
            // Hidden entries belong to editors, to git, or to the mount of a ConfigMap.
            if name.starts_with('.') || name.ends_with(".schema.json") {
                continue;
            }
            if entry.path().is_dir() {
                open.push(entry.path());
            } else if EXTENSIONS.iter().any(|it| name.ends_with(it)) {
                files.push(entry.path());
            } else if !is_inert && !entry.path().exists() {
                blanks.push(Blank::entry(&entry.path(), "is a broken link"));
            }
            if PATHS < files.len() + open.len() + seen.len() {
                let why = format!("{} has more than {PATHS} files", root.display());
                return Err(Failure::usage(why));
            }
        }
        if is_blank {
            without_output.push((dir, templates));
        }
    }
    for (dir, templates) in without_output {
        if templates.is_empty() || !templates.iter().all(|it| is_rendered(it, &files)) {
            blanks.push(Blank::entry(&dir, "has no .yaml, .yml or .json file"));
        }
    }
    if files.is_empty() {
        let why = format!("{} has no .yaml, .yml or .json file", root.display());
        return Err(Failure::usage(why));
    }
    files.sort();
    Ok(files)
}

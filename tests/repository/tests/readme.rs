//! The documentation agrees with the repository: its links, tests, files, settings and metrics exist.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "readme/guarantees.rs"]
mod guarantees;
#[path = "readme/metrics.rs"]
mod metrics;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).unwrap()
}

/// Everything between backticks outside code blocks.
fn quoted(text: &str) -> Vec<&str> {
    let prose = text.split("```").step_by(2);
    prose
        .flat_map(|text| text.split('`').skip(1).step_by(2))
        .collect()
}

fn section<'a>(text: &'a str, heading: &str) -> &'a str {
    let start = text
        .find(&format!("\n{heading}\n"))
        .unwrap_or_else(|| panic!("no {heading:?}"));
    let body = &text[start + heading.len() + 2..];
    let level = heading.split(' ').next().unwrap();
    body.split(&format!("\n{level} ")).next().unwrap()
}

fn sources(dir: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            into.push(path);
        }
    }
}

/// The Markdown files of the repository.
fn documents() -> Vec<String> {
    let manual = ["src/docs", "src/docs/internals"]
        .into_iter()
        .flat_map(|folder| {
            let entries = fs::read_dir(Path::new(ROOT).join(folder)).unwrap();
            entries.map(move |entry| format!("{folder}/{}", entry.unwrap().file_name().display()))
        });
    let others = [
        "README.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "cli/README.md",
        "sdk/python/README.md",
        "sdk/python/REFERENCE.md",
        "sdk/typescript/README.md",
        "sdk/typescript/REFERENCE.md",
        ".ci/README.md",
        "tests/README.md",
        "tests/conservation/README.md",
        "tests/fixtures/README.md",
    ];
    manual
        .filter(|path| path.ends_with(".md"))
        .chain(others.map(String::from))
        .collect()
}

/// The names of the folders in `crates/`.
fn crates() -> Vec<String> {
    let folders = fs::read_dir(Path::new(ROOT).join("crates")).unwrap();
    folders
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// The text outside code blocks.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// The anchors that a code host gives to the headings of `text`.
fn anchors(text: &str) -> Vec<String> {
    prose(text)
        .lines()
        .filter_map(|line| line.strip_prefix('#'))
        .map(|heading| {
            let title = heading.trim_start_matches('#').trim().to_lowercase();
            let kept = |c: &char| c.is_alphanumeric() || "-_".contains(*c);
            title.replace(' ', "-").chars().filter(kept).collect()
        })
        .collect()
}

/// Rustdoc's `crate::` links count as broken, because a code host cannot follow them.
#[test]
fn every_relative_link_and_anchor_resolves() {
    let (mut checked, mut broken) = (0, Vec::new());
    for document in documents() {
        let text = prose(&read(&document));
        let links = text.split("](").skip(1);
        let links = links.filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let mut target = Path::new(ROOT).join(&document);
            if !file.is_empty() {
                target = target.parent().unwrap().join(file);
            }
            let resolves = target.exists()
                && (anchor.is_empty() || anchors(&read(&target)).iter().any(|a| a == anchor));
            if !resolves {
                broken.push(format!("{document}: {link}"));
            }
            checked += 1;
        }
    }
    assert!(100 < checked, "only {checked} links were found");
    assert_eq!(broken, Vec::<String>::new());
}

#[test]
fn every_quoted_path_exists() {
    let folders =
        ".ci .github benches cli crates examples migrations openapi packaging sdk src static tests";
    for document in documents() {
        let text = read(&document);
        let absent: Vec<&str> = quoted(&text)
            .into_iter()
            .filter(|word| !word.contains(' '))
            .filter(|word| {
                word.split_once('/')
                    .is_some_and(|(first, _)| folders.split(' ').any(|folder| folder == first))
            })
            .filter(|path| !Path::new(ROOT).join(path).exists())
            .collect();
        assert_eq!(absent, Vec::<&str>::new(), "{document}");
    }
}

#[test]
fn every_page_is_in_the_index_or_among_the_internals() {
    let index = read("src/docs/README.md");
    let contributing = read("CONTRIBUTING.md");
    let internals = section(&contributing, "## Internals");
    let unlisted: Vec<String> = documents()
        .into_iter()
        .filter_map(|path| path.strip_prefix("src/docs/").map(String::from))
        // `crate.md` is the front page of the API reference.
        .filter(|page| page != "README.md" && page != "crate.md")
        .filter(|page| !index.contains(&format!("]({page})")))
        .filter(|page| !internals.contains(&format!("](src/docs/{page})")))
        .collect();
    assert_eq!(unlisted, Vec::<String>::new());
}

/// A guide states a limit itself. It may link only to the format of batches, and to how we test and measure.
#[test]
fn no_guide_sends_its_reader_to_the_internals() {
    let mut links = Vec::new();
    for document in documents() {
        let is_guide = ["src/docs/", "cli/", "sdk/"]
            .iter()
            .any(|folder| document.starts_with(folder));
        if !is_guide || document.contains("/internals/") {
            continue;
        }
        let text = read(&document);
        for link in text.split("](").filter_map(|rest| rest.split(')').next()) {
            if let Some((_, page)) = link.split_once("internals/")
                && page != "log_format.md#batch"
                && !page.starts_with("verification.md")
            {
                links.push(format!("{document}: {link}"));
            }
        }
    }
    assert_eq!(links, Vec::<String>::new());
}

/// The public fields of a struct.
fn fields(path: &str, name: &str) -> BTreeSet<String> {
    let source = read(path);
    let (_, rest) = source.split_once(&format!("pub struct {name} {{")).unwrap();
    let (body, _) = rest.split_once("\n}").unwrap();
    body.lines()
        .filter_map(|line| line.trim().strip_prefix("pub ")?.split(':').next())
        .map(String::from)
        .collect()
}

/// The names in the first column of the tables in a section of the settings page.
fn documented_settings(heading: &str) -> BTreeSet<String> {
    let text = read("src/docs/settings.md");
    let rows = section(&text, heading)
        .lines()
        .filter(|line| line.starts_with("| `"));
    let first_cells = rows.filter_map(|line| line.split('|').nth(1));
    first_cells.flat_map(quoted).map(String::from).collect()
}

#[test]
fn every_node_setting_is_documented_and_no_other() {
    let mut node = fields("src/config.rs", "Options");
    node.extend(fields("src/config/node_config.rs", "NodeOptions"));
    node.remove("base");
    assert_eq!(documented_settings("## Node settings"), node);
}

/// The lines of the code blocks in `text`, split into words, without prompts and comments.
fn commands(text: &str) -> Vec<Vec<&str>> {
    let blocks = text.split("```").skip(1).step_by(2);
    blocks
        .flat_map(str::lines)
        .map(|line| {
            let words = line.trim_start_matches("$ ").split_whitespace();
            words.take_while(|word| *word != "#").collect()
        })
        .collect()
}

#[test]
fn the_readme_opens_with_the_commands_that_run_a_node_and_the_tests() {
    let readme = read("README.md");
    let mut commands = commands(&readme).into_iter().skip(1);
    assert_eq!(commands.next().unwrap(), ["cargo", "run", "--", "start"]);
    assert_eq!(commands.next().unwrap(), ["cargo", "test"]);
}

#[test]
fn the_shops_guide_quotes_its_program() {
    let files = ["pilgrimage.yaml", "shop.py", "test_shop.py"];
    let program = files.map(|name| read(format!("examples/shop/{name}")));
    assert_quotes(&read("src/docs/shop.md"), &program);
}

#[test]
fn the_webhook_services_guide_quotes_its_program() {
    let files = ["pilgrimage.yaml", "billing.py"];
    let program = files.map(|name| read(format!("examples/billing/{name}")));
    assert_quotes(&read("src/docs/webhook_service.md"), &program);
}

fn assert_quotes(guide: &str, program: &[String]) {
    let blocks = guide.split("```").skip(1).step_by(2);
    let excerpts: Vec<&str> = blocks
        .filter_map(|block| block.split_once('\n'))
        .filter(|(language, _)| ["python", "yaml"].contains(language))
        .map(|(_, code)| code)
        .collect();
    assert!(!excerpts.is_empty());
    for code in excerpts {
        assert!(program.iter().any(|file| file.contains(code)), "{code}");
    }
}

/// The name `pilgrimage` on crates.io belongs to another project.
#[test]
fn the_readme_installs_from_the_clone_and_never_from_crates_io() {
    let readme = read("README.md");
    let installs: Vec<String> = commands(&readme)
        .into_iter()
        .filter(|command| matches!(command[..], ["cargo", "install" | "add", ..]))
        .map(|command| command.join(" "))
        .collect();
    assert_eq!(installs, ["cargo install --locked --path cli"]);
    assert!(read("cli/Cargo.toml").contains("\nname = \"pilgrimage-cli\"\n"));
    for line in (readme + &read("src/docs/embedding.md")).lines() {
        if let Some(source) = line.strip_prefix("pilgrimage = ") {
            assert!(
                source.starts_with("{ path = ") || source.starts_with("{ git = "),
                "{line}"
            );
        }
    }
}

/// The project has no public URL.
#[test]
fn no_manifest_names_a_repository() {
    let crates = crates().into_iter().map(|name| format!("crates/{name}"));
    let others = [".", "cli", "tests/model", "tests/repository"].map(String::from);
    for folder in crates.chain(others) {
        let manifest = format!("{folder}/Cargo.toml");
        let text = read(&manifest);
        let line = text.lines().find(|line| line.starts_with("repository"));
        assert_eq!(line, None, "{manifest}");
    }
}

//! What the documents name exists: tests, files, settings.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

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

#[test]
fn every_promise_names_tests_that_exist() {
    let mut files = Vec::new();
    for dir in ["src", "tests", "cli/src"] {
        sources(&Path::new(ROOT).join(dir), &mut files);
    }
    let code: String = files
        .iter()
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    let promises = read("src/docs/guarantees.md");
    let named: Vec<&str> = quoted(&promises)
        .into_iter()
        .filter(|name| 3 < name.matches('_').count())
        .collect();
    let absent: Vec<&&str> = named
        .iter()
        .filter(|name| !code.contains(&format!("fn {name}(")))
        .collect();
    assert!(10 < named.len(), "{named:?}");
    assert_eq!(absent, Vec::<&&str>::new());
}

#[test]
fn every_path_and_link_leads_somewhere() {
    for document in ["README.md", "CONTRIBUTING.md"] {
        let text = read(document);
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        let files = links.filter(|link| !link.contains("://") && !link.starts_with('#'));
        let paths = quoted(&text).into_iter().filter(|word| {
            let starts = [
                ".ci/",
                ".github/",
                "src/",
                "cli/",
                "static/",
                "openapi/",
                "migrations/",
                "tests/",
            ];
            let more = ["examples/", "benches/"];
            starts
                .iter()
                .chain(&more)
                .any(|start| word.starts_with(start))
                && !word.contains(' ')
        });
        let absent: Vec<&str> = files
            .chain(paths)
            .filter(|path| !Path::new(ROOT).join(path).exists())
            .collect();
        assert_eq!(absent, Vec::<&str>::new(), "{document}");
        let headings: BTreeSet<String> = text
            .lines()
            .filter_map(|line| line.strip_prefix("## "))
            .map(|heading| heading.to_lowercase().replace(' ', "-"))
            .collect();
        for anchor in text
            .split("](#")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
        {
            assert!(headings.contains(anchor), "{document}: #{anchor}");
        }
    }
}

#[test]
fn every_setting_is_documented_and_no_other() {
    let fields = |path: &str, head: &str| {
        let source = read(path);
        let (_, rest) = source.split_once(head).unwrap();
        rest.split_once("\n}").unwrap().0.to_owned()
    };
    let options = fields("src/config.rs", "pub struct Options {")
        + &fields("src/config/node_config.rs", "pub struct NodeOptions {");
    let settings: BTreeSet<&str> = options
        .lines()
        .filter_map(|line| line.trim().strip_prefix("pub ")?.split(':').next())
        .filter(|field| *field != "base")
        .collect();
    let text = read("src/docs/operations.md");
    let table = section(&text, "# Configuration")
        .lines()
        .filter(|line| line.starts_with("| `"));
    let first_cells = table.filter_map(|line| line.split('|').nth(1));
    let documented: BTreeSet<&str> = first_cells.flat_map(quoted).collect();
    assert_eq!(documented, settings);
}

#[test]
fn every_metric_in_the_documents_is_exported() {
    let telemetry = read("src/telemetry.rs");
    let exported: Vec<&str> = telemetry
        .split("&str = \"")
        .skip(1)
        .map(|s| s.split('"').next().unwrap())
        .collect();
    assert!(10 < exported.len());
    for document in ["README.md", "src/docs/operations.md"] {
        let text = read(document);
        let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
        let metrics =
            words.filter(|word| word.starts_with("pilgrimage_") && *word != "pilgrimage_");
        let unknown: Vec<&str> = metrics.filter(|word| !exported.contains(word)).collect();
        assert_eq!(unknown, Vec::<&str>::new(), "{document}");
    }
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

fn option<'a>(command: &[&'a str], name: &str) -> Option<&'a str> {
    let pair = command.windows(2).find(|pair| pair[0] == name)?;
    Some(pair[1])
}

/// The name `pilgrimage` on crates.io belongs to another project.
#[test]
fn the_readme_installs_from_git_and_never_from_crates_io() {
    let readme = read("README.md");
    let installs: Vec<String> = commands(&readme)
        .into_iter()
        .filter(|command| matches!(command[..], ["cargo", "install" | "add", ..]))
        .map(|command| command.join(" "))
        .collect();
    assert_eq!(
        installs,
        ["cargo install --locked --git URL pilgrimage-cli"]
    );
    assert!(read("cli/Cargo.toml").contains("\nname = \"pilgrimage-cli\"\n"));
    for line in readme.lines() {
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
    for manifest in ["Cargo.toml", "cli/Cargo.toml", "tests/model/Cargo.toml"] {
        let text = read(manifest);
        let line = text.lines().find(|line| line.starts_with("repository"));
        assert_eq!(line, None, "{manifest}");
    }
}

#[test]
fn the_three_node_examples_reuse_no_running_id_port_or_data_directory() {
    let readme = read("README.md");
    let (examples, _) = readme.split_once("\n## The crate\n").unwrap();
    // The reader is told in prose to press Ctrl-C, which stops every node of `start --nodes`.
    let examples = examples.replace("with Ctrl-C", "```^C```");
    let mut running: Vec<(String, u16)> = Vec::new();
    let mut directories = BTreeSet::new();
    let mut started = 0;
    for command in commands(&examples) {
        let id = option(&command, "--id");
        match command[..] {
            ["^C"] => running.clear(),
            ["pilgrimage", "stop", ..] => running.retain(|(name, _)| Some(name.as_str()) != id),
            ["pilgrimage", "start", ..] | ["cargo", "run", .., "start"] => {
                let directory = option(&command, "--storage").unwrap_or("data");
                assert!(directories.insert(directory), "{command:?}: {directory}");
                let number = |name, default| {
                    option(&command, name).map_or(default, |value| value.parse::<u16>().unwrap())
                };
                for node in 0..number("--nodes", 1) {
                    let id = id.map_or_else(|| format!("broker{}", node + 1), str::to_owned);
                    let port = number("--listen", 8080) + node;
                    let taken = running.iter().find(|has| has.0 == id || has.1 == port);
                    assert_eq!(taken, None, "{command:?}");
                    running.push((id, port));
                    started += 1;
                }
            }
            _ => {}
        }
    }
    // One node, three with one command, three with one command each.
    assert_eq!(started, 7);
}

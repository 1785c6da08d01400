//! The manual's tables of metrics are generated from the declarations.

#[allow(unreachable_pub)]
#[path = "../../../../crates/core/src/telemetry/declarations.rs"]
mod declarations;

use std::collections::BTreeSet;

use self::declarations::{METRICS, Metric};
use super::{ROOT, crates, documents, read};

fn row(metric: &Metric) -> String {
    let mut help = metric.help.to_owned();
    for (words, page) in metric.links {
        assert!(help.contains(words), "{}: {words}", metric.name);
        help = help.replacen(words, &format!("[{words}]({page})"), 1);
    }
    let labels = match metric.labels {
        [] => String::new(),
        labels => format!("{{{}}}", labels.join(",")),
    };
    let kind = if metric.kind == "histogram" {
        " (histogram)"
    } else {
        ""
    };
    format!("| `{}{labels}`{kind} | {help} |\n", metric.name)
}

#[test]
fn the_tables_are_those_of_the_declarations() {
    const HEAD: &str = "| Metric | Meaning |\n|---|---|\n";
    for section in METRICS.chunk_by(|a, b| a.section == b.section) {
        let (path, heading) = match section[0].section {
            "Autoscaler" => ("src/docs/autoscaling.md", "Watching it"),
            heading => ("src/docs/metrics.md", heading),
        };
        let mut page = read(path);
        let start = page.find(&format!("\n## {heading}\n")).expect(heading);
        let start = start + page[start..].find(HEAD).expect(heading) + HEAD.len();
        let lines = page[start..].split_inclusive('\n');
        let written = String::from_iter(lines.take_while(|it| it.starts_with('|')));
        let declared = String::from_iter(section.iter().map(row));
        if std::env::var_os("UPDATE").is_some() {
            page.replace_range(start..start + written.len(), &declared);
            std::fs::write(format!("{ROOT}/{path}"), page).unwrap();
        } else {
            assert_eq!(
                written, declared,
                "to update {path}: UPDATE=1 cargo test --test readme metrics"
            );
        }
    }
}

#[test]
fn a_name_is_declared_once_and_shows_whether_it_is_a_counter() {
    let mut names = BTreeSet::new();
    for Metric { name, kind, .. } in METRICS {
        assert!(names.insert(name), "{name}");
        assert!(["counter", "gauge", "histogram"].contains(kind), "{name}");
        assert_eq!(name.ends_with("_total"), *kind == "counter", "{name}");
    }
}

#[test]
fn the_manual_names_only_declared_metrics() {
    let mut known = BTreeSet::from_iter(crates().iter().map(|it| format!("pilgrimage_{it}")));
    for Metric { name, kind, .. } in METRICS {
        known.insert(name.to_string());
        if *kind == "histogram" {
            known.extend(["bucket", "sum", "count"].map(|it| format!("{name}_{it}")));
        }
    }
    let manual: String = documents().into_iter().map(read).collect();
    let words = manual.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    let unknown = words.filter(|it| it.starts_with("pilgrimage_") && !known.contains(*it));
    assert_eq!(Vec::from_iter(unknown), Vec::<&str>::new());
}

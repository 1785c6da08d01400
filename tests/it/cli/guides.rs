//! The examples of the manual work with real nodes. Each test gives one page to tests/guides/run.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::clients::listed::{assert_listed, one_test_each, printed_list};
use crate::support::binary;

fn runner() -> Command {
    Command::new(Path::new(ROOT).join("tests/guides/run"))
}

fn page(name: &str) -> String {
    match name {
        "readme" => "README.md".to_owned(),
        "python_readme" => "sdk/python/README.md".to_owned(),
        "typescript_readme" => "sdk/typescript/README.md".to_owned(),
        _ => format!("{name}.md"),
    }
}

fn run(name: &str) {
    let status = runner().arg(binary()).arg(page(name)).status();
    assert!(status.unwrap().success());
}

one_test_each! {
    run:
    readme,
    python_readme,
    typescript_readme,
    autoscaling,
    browsers,
    compaction,
    consumers,
    definitions,
    delivery,
    deployment,
    encryption,
    jobs,
    kafka,
    previews,
    producing,
    push,
    queues,
    reading,
    schedules,
    schemas,
    security,
    settings,
    sources,
    tasks,
    tls,
    tour,
    tracing,
    transactions,
}

#[test]
fn every_page_with_examples_has_a_test() {
    let pages = Vec::from_iter(LISTED.iter().copied().map(page));
    assert_listed(&pages, &printed_list(runner(), ""));
}

#[test]
#[ignore = "soak: a further guide"]
fn the_shop_goes_from_its_first_order_to_staging() {
    run("shop");
}

#[test]
#[ignore = "soak: a further guide"]
fn the_webhook_service_gets_through_its_second_day() {
    run("webhook_service");
}

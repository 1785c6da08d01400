//! The shell examples of the manual work with real nodes. The runner is tests/guides/run.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

fn run(arguments: &[&str]) {
    let script = Path::new(ROOT).join("tests/guides/run");
    let status = Command::new(script).arg(binary()).args(arguments).status();
    assert!(status.unwrap().success());
}

#[test]
fn the_examples_of_the_manual_run_after_those_of_the_readme() {
    run(&[]);
}

/// Its ports are outside the default range, because the test above may run at the same time.
#[test]
#[ignore = "soak: a further guide"]
fn the_shop_goes_from_its_first_order_to_staging() {
    run(&["--ports", "30000-31999", "shop.md"]);
}

#[test]
#[ignore = "soak: a further guide"]
fn the_webhook_service_gets_through_its_second_day() {
    run(&["--ports", "32000-32699", "webhook_service.md"]);
}

//! Compares the manual's table of what a node holds with the plan and the costs.

use pilgrimage_core::types::memory::{MemoryPlan, cost};

/// Rounded down to two digits, with commas.
fn about(count: usize) -> String {
    let unit = 10_usize.pow(count.ilog10().saturating_sub(1));
    let mut text = (count / unit * unit).to_string();
    for at in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

#[test]
fn the_manual_says_what_a_node_of_each_size_holds() {
    const MIB: usize = 1 << 20;
    let plans =
        [192_u64, 256, 512, 1024, 4096].map(|mib| MemoryPlan::new(Some(mib << 20)).unwrap());
    let row = |name: &str, cell: &dyn Fn(MemoryPlan) -> String| {
        format!("| {name} | {} |\n", plans.map(cell).join(" | "))
    };
    let mib = |bytes: usize| format!("{} MiB", bytes / MIB);
    let objects = |name, each: usize, most: usize| {
        row(name, &|plan| {
            about((plan.objects().unwrap() / each).min(most))
        })
    };
    let (replica, queue) = (
        cost::PARTITION + cost::REPLICA,
        cost::QUEUE + cost::QUEUE_PARTITION,
    );
    let group = cost::GROUP + cost::MEMBER + 2 * cost::GROUP_PARTITION;
    let definition = cost::entry(900);
    let table = [
        row("Objects", &|plan| mib(plan.objects().unwrap())),
        objects("as partition replicas", replica, 100_000),
        objects("or topics", cost::TOPIC + replica, 20_000),
        objects("or queues", queue, usize::MAX),
        objects("or groups", group, usize::MAX),
        objects(
            "or subscriptions",
            cost::SUBSCRIPTION + queue + definition,
            10_000,
        ),
        objects("or schedules", cost::SCHEDULE + definition, 10_000),
        row(
            "[Waiting messages](queues.md#when-a-queue-is-full)",
            &|plan| about(plan.parked_messages() / 32),
        ),
        row("Client connections", &|plan| about(plan.connections())),
        row("Request bodies", &|plan| mib(plan.requests())),
        row("Unread responses", &|plan| mib(plan.responses())),
        row("Push deliveries", &|plan| mib(plan.deliveries().unwrap())),
        row("zstd windows of NDJSON streams", &|plan| {
            mib(plan.limit().unwrap() as usize / 8)
        }),
        row(
            "Transactional ids that stay for a week, per coordinator",
            &|plan| about(plan.coordinator_idle_id_bytes() / (cost::IDLE_ID + 64)),
        ),
    ];
    let (table, page) = (
        table.concat(),
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../src/docs/operations.md"),
    );
    assert!(
        std::fs::read_to_string(page).unwrap().contains(&table),
        "{table}"
    );
}

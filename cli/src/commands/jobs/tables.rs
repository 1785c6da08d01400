//! Jobs as people read them.

use pilgrimage::api::v1::Job;
use serde_json::value::RawValue;

use crate::output;
use crate::output::printer::{escape, shown};

/// The most characters of an input, a result or an error in a row.
const CELL_CHARS: usize = 60;

pub(super) fn state(job: &Job) -> String {
    output::state(job.state)
}

fn safe(text: &str) -> String {
    shown(text.as_bytes()).into_owned()
}

/// Unlike [`safe`], it also escapes in a pipe, where a line break would forge a field or a row.
pub(super) fn escaped(text: &str) -> String {
    escape(text.into()).into_owned()
}

pub(super) fn one_line(value: &RawValue) -> String {
    shown(&output::json::compact(value.get().as_bytes())).into_owned()
}

/// A string without its quotes, and any other value as JSON.
pub(super) fn text(value: &RawValue) -> String {
    match serde_json::from_str::<String>(value.get()) {
        Ok(text) => Vec::from_iter(text.split('\n').map(safe)).join("\n"),
        Err(_) => one_line(value),
    }
}

fn key(job: &Job) -> Option<String> {
    let encoded = job.key_base64.as_ref().map(|it| format!("{it} (base64)"));
    job.key.as_deref().map(safe).or(encoded)
}

fn input(job: &Job) -> Option<String> {
    let encoded = job.input_base64.as_ref().map(|it| format!("{it} (base64)"));
    job.input.as_deref().map(one_line).or(encoded)
}

pub(super) fn describe(job: &Job, details: bool) -> String {
    let children = job
        .children
        .map(|it| format!("{} of {} ended", it.ended, it.total));
    let fields = [
        ("Job", Some(job.id.to_string())),
        ("Task", job.task.as_deref().map(escaped)),
        ("Key", key(job)),
        ("Unique", job.unique.as_deref().map(escaped)),
        ("Priority", job.priority.map(|it| it.to_string())),
        ("Parent", job.parent.as_ref().map(ToString::to_string)),
        ("Successor", job.successor.as_ref().map(ToString::to_string)),
        ("State", Some(state(job))),
        ("Children", children),
        ("Attempt", job.attempt.map(|it| it.to_string())),
        ("Due", job.due.map(output::time)),
        ("Expires", job.expires_at.map(output::time)),
        ("Last error", job.last_error.as_deref().map(safe)),
        ("Progress", job.progress.as_deref().map(one_line)),
        ("Result", job.result.as_deref().map(one_line)),
        ("No result", job.result_error.as_deref().map(escaped)),
    ];
    if !details {
        return present(fields);
    }
    let expired = job
        .result_expired
        .then_some("retention has deleted its result");
    let more = [
        ("Expired", expired.map(str::to_owned)),
        (
            "Retried as",
            job.retried_as.as_ref().map(ToString::to_string),
        ),
        ("Submitted", job.submitted_at.map(output::time)),
        ("Started", job.started_at.map(output::time)),
        ("Ended", job.ended_at.map(output::time)),
        ("Input", input(job).as_deref().map(escaped)),
    ];
    let mut blocks = vec![present(fields), present(more)];
    if let Some(stack) = &job.stack {
        let lines = Vec::from_iter(stack.lines().map(escaped));
        blocks.push(format!("Stack trace\n  {}", lines.join("\n  ")));
    }
    blocks.retain(|it| !it.is_empty());
    blocks.join("\n\n")
}

fn present(fields: impl IntoIterator<Item = (&'static str, Option<String>)>) -> String {
    let present = fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    output::fields(&Vec::from_iter(present))
}

pub(super) fn list(jobs: &[Job]) -> String {
    let headings = ["SUBMITTED", "DUE OR ENDED", "KEY", "INPUT", "LAST ERROR"];
    table(jobs, headings, |job| {
        [
            job.submitted_at.map(output::time),
            job.due.or(job.ended_at).map(output::time),
            key(job).as_deref().map(escaped),
            input(job).as_deref().map(cell),
            job.last_error.as_deref().map(cell),
        ]
    })
}

/// Children share their key and the time of their submit.
pub(super) fn children(jobs: &[Job]) -> String {
    table(jobs, ["INPUT", "RESULT", "ERROR"], |job| {
        let error = job.result_error.as_ref().or(job.last_error.as_ref());
        [
            input(job).as_deref().map(cell),
            job.result.as_deref().map(|it| cell(&one_line(it))),
            error.map(|it| cell(it)),
        ]
    })
}

/// Each job on one line, which ends with these columns.
fn table<const N: usize>(
    jobs: &[Job],
    last_headings: [&str; N],
    last_cells: impl Fn(&Job) -> [Option<String>; N],
) -> String {
    let has_tasks = jobs.iter().any(|it| it.task.is_some());
    let rows = jobs.iter().map(|job| {
        let attempt = job.attempt.map(|it| it.to_string()).unwrap_or_default();
        let mut cells = vec![job.id.to_string(), state(job), attempt];
        cells.extend(last_cells(job).map(Option::unwrap_or_default));
        if has_tasks {
            cells.insert(1, job.task.as_deref().map(escaped).unwrap_or_default());
        }
        cells
    });
    let mut headings = vec!["JOB", "STATE", "ATTEMPT>"];
    headings.extend(last_headings);
    if has_tasks {
        headings.insert(1, "TASK");
    }
    output::table(&headings, rows.collect())
}

fn cell(text: &str) -> String {
    match text.char_indices().nth(CELL_CHARS) {
        Some((end, _)) => format!("{}...", escaped(&text[..end])),
        None => escaped(text),
    }
}

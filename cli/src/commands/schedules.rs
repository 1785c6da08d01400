//! Schedules: the `schedule` command.

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use pilgrimage::api::v1::{Headers, MissedTimes, NewRecord, Schedule, ScheduleSettings};
use pilgrimage::client::ClientError;
use pilgrimage::types::{Code, GroupName, TopicName};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input;
use crate::output::printer;
use crate::output::{self, Output};

/// Write records on a timetable.
#[derive(Debug, Args)]
pub(crate) struct ScheduleArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a schedule, or replace all its settings.
    #[command(visible_alias = "create")]
    Set(Set),
    /// List the schedules.
    List,
    /// Show a schedule's settings, its next and last times, and why it cannot write.
    Describe(Named),
    /// Write no records until the schedule is resumed.
    Pause(Named),
    /// Resume a schedule with its next due time.
    Resume(Named),
    /// Write the schedule's record now, apart from its timetable.
    Run(Named),
    /// Delete a schedule. Its topic and its records are kept.
    Delete(Named),
}

#[derive(Debug, Args)]
struct Named {
    /// The schedule's name.
    name: GroupName,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("timing").required(true)))]
struct Set {
    /// The schedule's name.
    name: GroupName,
    /// The record's value. A JSON object or array is stored as JSON, anything else as text.
    value: String,
    /// The topic that gets the records. A missing one is created.
    #[arg(long, short)]
    topic: TopicName,
    /// Five fields in quotes, such as '0 9 * * MON-FRI', or a name such as @daily.
    #[arg(long, group = "timing", value_name = "EXPRESSION")]
    cron: Option<String>,
    /// The time zone of --cron, such as Europe/Berlin. Default: UTC.
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    timezone: Option<String>,
    /// An interval of at least 1s.
    #[arg(long, group = "timing", value_name = "DURATION")]
    every: Option<String>,
    /// Which times are written late after an outage.
    #[arg(long, value_enum, ignore_case = true, default_value = "latest")]
    missed: Missed,
    /// The record's key.
    #[arg(long, short)]
    key: Option<String>,
    /// Header of the record; may be repeated.
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE", value_parser = input::pair)]
    headers: Vec<(String, String)>,
    /// Store the record in the wire format of the topic's schema.
    #[arg(long)]
    encode: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Missed {
    /// The newest one.
    Latest,
    /// The newest 1,000.
    All,
    /// None.
    Skip,
}

impl Set {
    fn settings(self) -> ScheduleSettings {
        let json = serde_json::from_str::<Box<RawValue>>(&self.value).ok();
        let json = json.filter(|json| json.get().starts_with(['{', '[']));
        let record = NewRecord {
            key: self.key,
            value: json.or_else(|| to_raw_value(&self.value).ok()),
            headers: (!self.headers.is_empty()).then_some(Headers::Pairs(self.headers)),
            ..NewRecord::default()
        };
        let mut settings = ScheduleSettings::new(self.topic, record);
        (settings.cron, settings.timezone, settings.every) = (self.cron, self.timezone, self.every);
        settings.encode = Some(self.encode);
        settings.missed = Some(match self.missed {
            Missed::Latest => MissedTimes::Latest,
            Missed::All => MissedTimes::All,
            Missed::Skip => MissedTimes::Skip,
        });
        settings
    }
}

/// Runs `schedule`.
pub(crate) async fn run(
    args: ScheduleArgs,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action {
        Action::Set(set) => {
            let (name, settings) = (set.name.clone(), set.settings());
            let stored = client.put_schedule(&name, &settings).await?;
            output.one(&stored, || match &stored.next_time {
                Some(time) => format!("schedule {name} is next due at {time}"),
                None => format!("schedule {name} is stored, and still paused"),
            })
        }
        Action::List => {
            let all = client.schedules().await?.schedules;
            output.many(&all, || list(&all))
        }
        Action::Describe(Named { name }) => {
            let found = client.schedule(&name).await.map_err(failure)?;
            output.one(&found, || describe(&found))
        }
        Action::Pause(Named { name }) => {
            let paused = client.pause_schedule(&name).await.map_err(failure)?;
            output.one(&paused, || format!("schedule {name} paused"))
        }
        Action::Resume(Named { name }) => {
            let resumed = client.resume_schedule(&name).await.map_err(failure)?;
            output.one(&resumed, || format!("schedule {name} resumed"))
        }
        Action::Run(Named { name }) => {
            let at = client.run_schedule(&name).await.map_err(failure)?;
            output.one(&at, || {
                format!(
                    "record written to partition {} at offset {}",
                    at.partition, at.offset
                )
            })
        }
        Action::Delete(Named { name }) => {
            client.delete_schedule(&name).await.map_err(failure)?;
            output.one(&json!({"deleted": name}), || {
                format!("schedule {name} deleted")
            })
        }
    }
}

/// The failure of a request for one schedule.
fn failure(error: ClientError) -> Failure {
    match error.code() {
        Some(Code::GroupNotFound) => Failure::listed_by(error, "schedule"),
        _ => error.into(),
    }
}

/// Text from another user, which must not control the terminal.
fn shown(text: Option<&str>) -> String {
    printer::shown(text.unwrap_or("none").as_bytes()).into_owned()
}

fn timing(one: &Schedule) -> String {
    match (&one.cron, &one.timezone) {
        (Some(cron), Some(zone)) => format!("{cron} ({zone})"),
        _ => format!("every {}", output::millis(one.every_ms.unwrap_or_default())),
    }
}

fn list(schedules: &[Schedule]) -> String {
    let rows = schedules.iter().map(|one| {
        vec![
            one.name.clone(),
            output::word(&one.state),
            one.topic.clone(),
            timing(one),
            shown(one.next_time.as_deref()),
            shown(one.last_time.as_deref()),
        ]
    });
    let headings = ["NAME", "STATE", "TOPIC", "TIMING", "NEXT", "LAST"];
    output::table(&headings, rows.collect())
}

fn describe(one: &Schedule) -> String {
    let count = |count: Option<u64>| count.map_or_else(|| "unknown".into(), |it| it.to_string());
    let record = one.record.as_ref();
    let record = record.and_then(|record| serde_json::to_string(record).ok());
    output::fields(&[
        ("Schedule", one.name.clone()),
        ("State", output::word(&one.state)),
        (
            "Error",
            shown(one.error.as_ref().map(|it| it.detail.as_str())),
        ),
        ("Topic", one.topic.clone()),
        ("Record", shown(record.as_deref().or(Some("hidden")))),
        ("Timing", timing(one)),
        ("Missed", output::word(&one.missed)),
        ("Next", shown(one.next_time.as_deref())),
        ("Upcoming", output::list(&one.next_times)),
        ("Last", shown(one.last_time.as_deref())),
        ("Written", count(one.written)),
        ("Skipped", count(one.skipped)),
        ("Owner", shown(one.owner.as_deref())),
        ("Node", shown(one.node.as_deref())),
    ])
}

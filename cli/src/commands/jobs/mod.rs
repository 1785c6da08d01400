//! Jobs: the `job` command.

mod failures;
mod list;
mod tables;

use std::io::IsTerminal;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use pilgrimage::api::v1::{Job, JobId, MessageState, Priority};
use pilgrimage::client::{Client, Idempotency, JobEvent, Jobs, Publish};
use pilgrimage::types::{GroupName, TopicName};
use pilgrimage_core::record::{
    DELIVER_AFTER, InvalidTaskName, JOB_EXPIRES, JOB_MAX_DELAY, JOB_UNIQUE, TASK, task_name,
};
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

use self::tables::{describe, escaped, one_line, state, text};
use crate::commands::addresses::job_id;
use crate::connection::target::Target;
use crate::failure::{Exit, Failure, NEEDED_VERSION};
use crate::input;
use crate::input::address::Address;
use crate::output::{self, Output};

const EXIT_CODES: &str = "\
The exit code of `get` and of `submit --wait` is the job's state: 0 done, 7 dead or otherwise ended without \
success, 8 cancelled, 9 not ended yet.";

/// Submit, await, list, cancel and retry the jobs of a queue.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct JobArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Submit a job and print its id, or with --wait its result.
    #[command(after_help = EXIT_CODES)]
    Submit(Submit),
    /// Show a job with its input, times, progress, result and stack trace.
    #[command(after_help = EXIT_CODES)]
    Get {
        /// The queue's name.
        queue: GroupName,
        /// The job's id, as `submit` prints it, or TOPIC/PARTITION:OFFSET.
        id: Address,
        /// Wait until the job has ended, or at most this long: 30s, 5m.
        #[arg(long, short, value_name = "DURATION", value_parser = input::span)]
        wait: Option<Option<Duration>>,
        /// Print each value of its progress until the job has ended.
        #[arg(long, short, conflicts_with = "wait")]
        follow: bool,
        /// With --follow, also print when the job waits for a retry, and until when.
        #[arg(long, requires = "follow", conflicts_with = "wait")]
        states: bool,
        /// Also print its times, its input and its stack trace. That is the default on a terminal.
        #[arg(long)]
        details: bool,
    },
    /// List the jobs of a queue, the newest first.
    List(list::List),
    /// Count the jobs of a queue by state. A + marks a lower bound.
    Counts(list::Scope),
    /// Group the dead jobs by error, apart from those that were retried or discarded.
    Failures(failures::Filter),
    /// Retry all dead jobs that `failures` shows with the same filters.
    RetryAll(failures::Filter),
    /// Discard all dead jobs that `failures` shows with the same filters. They cannot be retried afterwards.
    DiscardAll(failures::Filter),
    /// End the delay or the backoff of a job. In any other state, it stays as it is.
    Run {
        /// The queue's name.
        queue: GroupName,
        /// The job's id, as `submit` prints it, or TOPIC/PARTITION:OFFSET.
        id: Address,
    },
    /// List all children that a job has spawned, with their outcomes.
    Children {
        /// The queue's name.
        queue: GroupName,
        /// The parent's id, as `submit` prints it, or TOPIC/PARTITION:OFFSET.
        id: Address,
    },
    /// Submit a dead or cancelled job again, and print the new job's id. The exit code is 4 in any other state.
    Retry {
        /// The queue's name.
        queue: GroupName,
        /// The job's id, as `submit` prints it, or TOPIC/PARTITION:OFFSET.
        id: Address,
    },
    /// Cancel a job, even a running one. The exit code is 4 if it has ended in another way.
    Cancel {
        /// The queue's name.
        queue: GroupName,
        /// The job's id, as `submit` prints it, or TOPIC/PARTITION:OFFSET.
        id: Address,
    },
}

#[derive(Debug, Args)]
struct Submit {
    /// The queue's name.
    queue: GroupName,
    /// The job's value: text, or JSON with --format json. With --task, its arguments as JSON, by default {}.
    #[arg(allow_negative_numbers = true, required_unless_present = "task")]
    value: Option<String>,
    /// The task that runs the job.
    #[arg(long, value_name = "NAME", value_parser = parse_task)]
    task: Option<String>,
    /// Default: text, or json for a task.
    #[arg(long, value_enum, ignore_case = true)]
    format: Option<Format>,
    /// The job's key, such as its customer.
    #[arg(long, short, allow_negative_numbers = true)]
    key: Option<String>,
    /// One of the queue's topics, such as an urgent one. Default: the topic with the queue's name.
    #[arg(long, short)]
    topic: Option<TopicName>,
    /// Default: normal.
    #[arg(long, value_parser = priorities(), ignore_case = true, conflicts_with = "topic")]
    priority: Option<Priority>,
    /// Replace the waiting job of this name, and do not run while another job of this name runs.
    #[arg(long, value_name = "NAME", allow_negative_numbers = true)]
    unique: Option<String>,
    /// Run the job no sooner than this: 30s, 5m. With --unique, each submit postpones it.
    #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
    delay: Option<u64>,
    /// With --unique, later submits postpone the job by at most this long after the first.
    #[arg(long, value_name = "DURATION", value_parser = input::span_ms, requires = "unique")]
    max_delay: Option<u64>,
    /// End the job as expired if it has not begun this long after it was due.
    #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
    expires: Option<u64>,
    /// Wait until the job has ended, or at most this long: 30s, 5m.
    #[arg(long, short, value_name = "DURATION", value_parser = input::span)]
    wait: Option<Option<Duration>>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    Text,
    Json,
}

fn parse_task(text: &str) -> Result<String, InvalidTaskName> {
    task_name(text).map(str::to_owned)
}

fn priorities() -> impl TypedValueParser<Value = Priority> {
    PossibleValuesParser::new(Priority::ALL.map(Priority::as_str))
        .try_map(|name| serde_json::from_value::<Priority>(name.to_lowercase().into()))
}

/// What `get --follow` prints for programs.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Event<'a> {
    Start { attempt: u32 },
    Progress { value: &'a RawValue },
    Retrying { attempt: u32, due: i64 },
    Resumed { attempt: u32 },
    End { job: &'a Job },
}

/// Runs `job`.
pub(crate) async fn run(args: JobArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action {
        Action::Submit(args) => submit(&client, args, output).await,
        Action::Get {
            queue,
            id,
            wait,
            follow,
            states,
            details,
        } => {
            // Scripts take the last line for the result.
            let details = details || std::io::stdout().is_terminal();
            let (jobs, id) = (client.jobs(&queue), job_id(&client, id).await?);
            // A wait would take a wrong address for a failover, and retry it for a minute.
            let mut job = get(&jobs, &id).await?;
            if follow {
                return print_events(&jobs, job, states, details, output).await;
            }
            if let Some(wait) = wait.filter(|_| job.state.is_unfinished()) {
                let later = jobs.wait(&id, wait.unwrap_or(Duration::MAX)).await?;
                job = with_input(&jobs, job, later).await?;
            }
            output.one(&job, || describe(&job, details))?;
            end_with(&job, String::new())
        }
        Action::List(args) => list::run(&client, args, output).await,
        Action::Counts(args) => list::counts(&client, args, output).await,
        Action::Failures(args) => failures::show(&client, args, output).await,
        Action::RetryAll(args) => failures::retry(&client, args, output).await,
        Action::DiscardAll(args) => failures::discard(&client, args, output).await,
        Action::Run { queue, id } => {
            let id = job_id(&client, id).await?;
            let job = client.jobs(&queue).run_now(&id).await?;
            output.one(&job, || format!("job {id} is {}", state(&job)))
        }
        Action::Children { queue, id } => {
            let id = job_id(&client, id).await?;
            list::children(&client.jobs(&queue), &id, output).await
        }
        Action::Retry { queue, id } => {
            let id = job_id(&client, id).await?;
            let job = client.jobs(&queue).retry(&id).await?;
            output.one(&job, || job.id.to_string())
        }
        Action::Cancel { queue, id } => {
            let id = job_id(&client, id).await?;
            let job = client.jobs(&queue).cancel(&id).await?;
            if job.state != MessageState::Cancelled {
                let why = format!("job {id} has already ended: it is {}", state(&job));
                return Err(Failure::new(Exit::Refused, why));
            }
            output.one(&job, || format!("job {id} cancelled"))
        }
    }
}

/// A job, with its input if the caller may read that.
async fn get(jobs: &Jobs, id: &JobId) -> Result<Job, Failure> {
    match jobs.get_with_input(id).await {
        Err(error) if error.status() == Some(403) => Ok(jobs.get(id).await?),
        Err(error) if error.status() == Some(400) => Err(Failure::from(error).hint(NEEDED_VERSION)),
        found => Ok(found?),
    }
}

/// Waits and streams return a job without its input.
async fn with_input(jobs: &Jobs, mut earlier: Job, mut job: Job) -> Result<Job, Failure> {
    // A successor has an input of its own.
    if earlier.successor != job.successor {
        earlier = get(jobs, &job.id).await?;
    }
    (job.input, job.input_base64) = (earlier.input, earlier.input_base64);
    Ok(job)
}

async fn submit(client: &Client, args: Submit, output: Output) -> Result<(), Failure> {
    let (queue, jobs) = (&args.queue, client.jobs(&args.queue));
    let value = args.value.unwrap_or_else(|| "{}".into());
    let format = args.format.unwrap_or(match args.task {
        Some(_) => Format::Json,
        None => Format::Text,
    });
    let mut record = Publish::new(value.clone());
    record.key = args.key;
    let has_terms = args.unique.is_some() || args.expires.is_some();
    let span = |ms: Option<u64>| ms.map(|ms| format!("{ms}ms"));
    for (name, text) in [
        (TASK, args.task),
        (JOB_UNIQUE, args.unique),
        (DELIVER_AFTER, span(args.delay)),
        (JOB_MAX_DELAY, span(args.max_delay)),
        (JOB_EXPIRES, span(args.expires)),
    ] {
        record.headers.extend(text.map(|it| (name.into(), it)));
    }
    match (format, serde_json::from_str::<&RawValue>(&value)) {
        (Format::Json, Ok(_)) => record.content_type = Some("application/json".into()),
        (Format::Json, Err(error)) => {
            return Err(Failure::usage(format!("VALUE is not JSON: {error}")));
        }
        (Format::Text, Ok(json)) if json.get().starts_with(['{', '[']) => output::warn(
            "the value looks like JSON, but the worker gets it as plain text; use --format json",
        ),
        (Format::Text, _) => {}
    }
    // An older node would ignore the headers, but it refuses a priority.
    let normal = (has_terms && args.topic.is_none()).then_some(Priority::Normal);
    let topic = args.topic.map_or_else(|| queue.as_str().parse(), Ok)?;
    let jobs = if args.wait.is_some() {
        jobs.awaiting()
    } else {
        jobs
    };
    let id = match args.priority.or(normal) {
        Some(priority) => {
            jobs.submit_with_priority(priority, &record, Idempotency::Own)
                .await?
        }
        None => jobs.submit_to(&topic, &record, Idempotency::Own).await?,
    };
    let Some(wait) = args.wait else {
        return output.one(&json!({"id": id}), || id.to_string());
    };
    // The job outlives an interrupted wait, and only its id finds it again.
    output::remark(&format!("waiting for job {id}"));
    let job = jobs.wait(&id, wait.unwrap_or(Duration::MAX)).await;
    // The usual exit codes would promise that nothing has changed.
    let job = job.map_err(|error| {
        let why = Failure::from(error).message;
        Failure::failed(format!("job {id} is submitted, but the wait failed: {why}"))
    })?;
    if output != Output::Table || job.result.is_some() {
        output.one(&job, || job.result.as_deref().map(text).unwrap_or_default())?;
    }
    if let Some(why) = job.result_error.as_deref().map(escaped) {
        output::warn(&format!("job {id} is done, but has no result: {why}"));
    }
    let error = job.last_error.as_ref().map(|it| format!(": {it}"));
    let error = error.unwrap_or_default();
    end_with(&job, format!("job {id} is {}{error}", state(&job)))
}

async fn print_events(
    jobs: &Jobs,
    job: Job,
    states: bool,
    details: bool,
    output: Output,
) -> Result<(), Failure> {
    let print = |event: Event<'_>| {
        if output == Output::Yaml {
            output::line("---")?;
        }
        output.one(&event, || match &event {
            Event::Start { attempt } => format!("attempt {attempt}"),
            Event::Progress { value } => format!("  {}", one_line(value)),
            Event::Retrying { due, .. } => format!("retrying at {}", output::time(*due)),
            Event::Resumed { attempt } => format!("resumed attempt {attempt}"),
            Event::End { job } => describe(job, details),
        })
    };
    let mut events = jobs.events(&job.id);
    if states {
        events = events.with_states();
    }
    while let Some(event) = events.next().await? {
        match event {
            JobEvent::Start { attempt } => print(Event::Start { attempt })?,
            JobEvent::Progress(value) => print(Event::Progress { value: &value })?,
            JobEvent::Retrying { attempt, due, .. } => print(Event::Retrying { attempt, due })?,
            JobEvent::Resumed { attempt, .. } => print(Event::Resumed { attempt })?,
            JobEvent::End(ended) => {
                let job = with_input(jobs, job, *ended).await?;
                print(Event::End { job: &job })?;
                return end_with(&job, String::new());
            }
            _ => {}
        }
    }
    Ok(())
}

/// Ends the command with the exit code of the job's state, and unless it is done with this message.
fn end_with(job: &Job, message: String) -> Result<(), Failure> {
    let exit = match job.state {
        MessageState::Done => return Ok(()),
        MessageState::Cancelled => Exit::JobCancelled,
        MessageState::Unknown => Exit::Failed,
        state if state.is_unfinished() => Exit::JobUnfinished,
        _ => Exit::JobFailed,
    };
    Err(Failure::new(exit, message))
}

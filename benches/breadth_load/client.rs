//! A load of `benches/breadth.py` with the Rust client. It prints its CPU seconds.
//!
//! Usage: `client FEATURE URL COUNT FILE`
#![allow(clippy::print_stdout)]

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use pilgrimage::client::{
    Client, JobOutcome, ProduceOptions, Publish, Read, RunningJob, Start, Verdict,
};
use pilgrimage::record::{Format, Record};
use pilgrimage::types::{GroupName, Partition, TopicName};
use rustix::time::{ClockId, clock_gettime};

const HANDLERS: usize = 8;
const PAGE_RECORDS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;
const WAIT: Duration = Duration::from_secs(30);

type Ended = Result<(), Box<dyn std::error::Error>>;

struct Load {
    client: Client,
    topic: TopicName,
    queue: GroupName,
    count: usize,
    value: Bytes,
    is_json: bool,
}

impl Load {
    fn single(&self) -> Publish {
        Publish {
            key: Some("k".into()),
            content_type: self.is_json.then(|| "application/json".into()),
            ..Publish::new(self.value.clone())
        }
    }

    async fn write(&self) -> Ended {
        let record = Record {
            key: Some("k".into()),
            value: Some(self.value.clone()),
            format: match self.is_json {
                true => Format::Json,
                false => Format::Binary,
            },
            ..Record::default()
        };
        let mut producer = self.client.producer(&self.topic).await?;
        let options = ProduceOptions::default();
        for batch in vec![record; self.count].chunks((BATCH_BYTES / self.value.len()).max(1)) {
            producer.send(Partition(0), batch, &options).await?;
        }
        Ok(())
    }

    async fn publish(&self) -> Ended {
        let (single, options) = (self.single(), ProduceOptions::default());
        for _ in 0..self.count {
            self.client.publish(&self.topic, &single, &options).await?;
        }
        Ok(())
    }

    async fn read(&self) -> Ended {
        let mut read = Read {
            limit: Some(PAGE_RECORDS),
            ..Read::default()
        };
        let mut seen = 0;
        while seen < self.count {
            let page = self.client.read(&self.topic, None, &read).await?;
            seen += page.records.len();
            read.from = Start::Next(page.next.parse()?);
        }
        Ok(())
    }

    async fn group(&self) -> Ended {
        let topics = vec![self.topic.to_string()];
        let mut consumer = self.client.consumer("readers".parse()?, topics);
        consumer.request().limit = Some(PAGE_RECORDS);
        let mut seen = 0;
        while seen < self.count {
            let handle = async |_| Ok::<_, Infallible>(());
            seen += consumer.page(WAIT, handle).await?;
        }
        Ok(consumer.leave().await?)
    }

    async fn queue(&self) -> Ended {
        let mut worker = self.client.worker(self.queue.clone()).pipelined();
        let mut seen = 0;
        while seen < self.count {
            let handle = async |_| Verdict::Accept;
            seen += worker.each(HANDLERS, WAIT, handle).await?;
        }
        Ok(worker.flush().await?)
    }

    async fn job(&self) -> Ended {
        let (jobs, single) = (self.client.jobs(&self.queue), self.single());
        let mut called: Ended = Ok(());
        let calls = async {
            for _ in 0..self.count {
                let id = jobs.submit(&single).await?;
                jobs.wait(&id, WAIT).await?.result.ok_or("no result")?;
            }
            Ok(())
        };
        let handle = async |_: RunningJob| JobOutcome::result(&1);
        let shutdown = async { called = calls.await };
        jobs.worker().run(shutdown, handle).await?;
        called
    }
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Ended {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [feature, url, count, file] = &arguments[..] else {
        return Err("usage: client FEATURE URL COUNT FILE".into());
    };
    let load = Load {
        client: Client::new(url)?,
        topic: "records".parse()?,
        queue: "records".parse()?,
        count: count.parse()?,
        value: std::fs::read(file)?.into(),
        is_json: file.ends_with(".json"),
    };
    let began = cpu_seconds();
    match feature.as_str() {
        "write" => load.write().await?,
        "publish" => load.publish().await?,
        "read" => load.read().await?,
        "group" => load.group().await?,
        "queue" => load.queue().await?,
        "job" => load.job().await?,
        other => return Err(format!("there is no feature {other}").into()),
    }
    println!("{}", cpu_seconds() - began);
    Ok(())
}

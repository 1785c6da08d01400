//! The attributes and tags of a queue. Those with an equivalent are our own settings, and the others its [`Profile`].

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::{Kind, Result, invalid};
use super::names::{Endpoint, QueueName};
use super::redrive_policies::{AllowPolicy, RedrivePolicy};
use super::requests::{DELAY, Strings, VISIBILITY, WAIT, within};
use pilgrimage_core::types::{Timestamp, TopicId, limits};
use pilgrimage_engine::queue::Settings;

/// The largest message, and the largest batch.
pub(crate) const MESSAGE_BYTES: u32 = 1024 * 1024;
pub(crate) const DEFAULT_RETENTION_MS: u64 = 4 * 24 * 3_600_000;

/// What only SQS clients set. It is stored as JSON with the queue's topic. Durations are in seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) is_fifo: bool,
    /// `CreateQueue` created the topic, so `DeleteQueue` deletes it.
    pub(crate) owns_topic: bool,
    pub(crate) delay: u32,
    pub(crate) wait: u32,
    pub(crate) max_bytes: u32,
    pub(crate) deduplicates_content: bool,
    pub(crate) deduplicates_per_group: bool,
    is_limited_per_group: bool,
    pub(crate) modified_at: Option<Timestamp>,
    /// When `DeduplicationScope` last changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rescoped_at: Option<Timestamp>,
    /// How often the queue's deduplication ids were purged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) purges: Option<u64>,
    /// The target of the redrive policy, with the region and account that its client expects to read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dead_letter_arn: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) allow_policy: Option<AllowPolicy>,
    /// A `MessageRetentionPeriod` in milliseconds that is shorter than the retention of a topic which SQS does not own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) period_ms: Option<u64>,
    /// `SqsManagedSseEnabled` was set to false, and reads so even if the cluster encrypts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    declines_encryption: bool,
}

impl Profile {
    pub(crate) fn new(is_fifo: bool) -> Self {
        Self {
            is_fifo,
            owns_topic: false,
            delay: 0,
            wait: 0,
            max_bytes: MESSAGE_BYTES,
            deduplicates_content: false,
            deduplicates_per_group: false,
            is_limited_per_group: false,
            modified_at: None,
            rescoped_at: None,
            purges: None,
            dead_letter_arn: None,
            allow_policy: None,
            period_ms: None,
            declines_encryption: false,
        }
    }

    /// The queue's `MessageRetentionPeriod`, on a topic with this retention.
    pub(crate) fn retention_ms(&self, of_topic: Option<u64>) -> Option<u64> {
        of_topic.into_iter().chain(self.period_ms).min()
    }
}

/// What any node knows of a queue without asking its coordinator.
#[derive(Debug, Clone)]
pub(crate) struct Queue {
    pub(crate) name: QueueName,
    pub(crate) topic_id: TopicId,
    pub(crate) created_at: Timestamp,
    /// That of the topic.
    pub(crate) retention_ms: Option<u64>,
    pub(crate) profile: Profile,
}

/// Everything that attributes can change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Configuration {
    pub(crate) settings: Settings,
    /// That of the topic.
    pub(crate) retention_ms: Option<u64>,
    pub(crate) profile: Profile,
}

/// Attributes of SQS that no queue here has.
const UNSUPPORTED: [&str; 3] = ["Policy", "KmsMasterKeyId", "KmsDataKeyReusePeriodSeconds"];
const MANAGED_ENCRYPTION: &str = "SqsManagedSseEnabled";

/// Refuses to promise encryption that the cluster does not do.
pub(crate) fn check_encryption(attributes: &Strings, is_encrypted: bool) -> Result<()> {
    let value = attributes.get(MANAGED_ENCRYPTION);
    match !is_encrypted && value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true")) {
        true => Err(Kind::InvalidAttributeName.because(format!(
            "{MANAGED_ENCRYPTION} needs encryption at rest: start every node with --master-key-file, or set it to false"
        ))),
        false => Ok(()),
    }
}

impl Configuration {
    /// The defaults of SQS.
    pub(crate) fn new(name: &QueueName, retention_ms: Option<u64>) -> Self {
        let settings = Settings {
            topics: [name.topic.clone()].into(),
            max_deliveries: limits::QUEUE_DELIVERIES_UNLIMITED,
            backoff_ms: 0,
            key_ordered: name.is_fifo(),
            max_in_flight: 120_000,
            keep_unfinished: false,
            ..Settings::default()
        };
        Self {
            settings,
            retention_ms,
            profile: Profile::new(name.is_fifo()),
        }
    }

    pub(crate) fn of(queue: &Queue, settings: Settings) -> Self {
        Self {
            settings,
            retention_ms: queue.retention_ms,
            profile: queue.profile.clone(),
        }
    }

    /// Whether a queue behaves the same with both. What is only read back does not count.
    pub(crate) fn is_equivalent(&self, mut other: Self) -> bool {
        other
            .profile
            .dead_letter_arn
            .clone_from(&self.profile.dead_letter_arn);
        other.profile.declines_encryption = self.profile.declines_encryption;
        if other.period_ms() == self.period_ms() {
            other.profile.period_ms = self.profile.period_ms;
        }
        *self == other
    }

    /// The queue's `MessageRetentionPeriod`.
    pub(crate) fn period_ms(&self) -> Option<u64> {
        self.profile.retention_ms(self.retention_ms)
    }

    pub(crate) fn with(&self, attributes: &Strings) -> Result<Self> {
        let mut next = self.clone();
        attributes
            .iter()
            .try_for_each(|(name, value)| next.set(name, value.trim()))?;
        if next.profile.is_limited_per_group && !next.profile.deduplicates_per_group {
            return Err(Kind::InvalidAttributeValue.because(
                "FifoThroughputLimit perMessageGroupId needs DeduplicationScope messageGroup",
            ));
        }
        Ok(next)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let refuse = |why: String| Kind::InvalidAttributeValue.because(why);
        let number = |range| {
            within(name, value.parse().unwrap_or(-1), range).map_err(|it| refuse(it.message))
        };
        let choice = |no: &str, yes: &str| {
            let index = [no, yes]
                .iter()
                .position(|it| it.eq_ignore_ascii_case(value));
            index
                .map(|it| it == 1)
                .ok_or_else(|| refuse(format!("{name} must be {no} or {yes}")))
        };
        let is_off = ["", "false"].contains(&value);
        let (profile, settings) = (&mut self.profile, &mut self.settings);
        match name {
            // A queue's shortest lock is 1 ms.
            "VisibilityTimeout" => settings.lock_ms = (number(VISIBILITY)? * 1000).max(1),
            "MessageRetentionPeriod" => {
                let ms = u64::from(number(60..=1_209_600)?) * 1000;
                // Others rely on the records of a topic that SQS has not created.
                let spares_topic =
                    !profile.owns_topic && self.retention_ms.is_none_or(|kept| ms < kept);
                profile.period_ms = spares_topic.then_some(ms);
                if !spares_topic {
                    self.retention_ms = Some(ms);
                }
            }
            "DelaySeconds" => profile.delay = number(DELAY)?,
            "ReceiveMessageWaitTimeSeconds" => profile.wait = number(WAIT)?,
            "MaximumMessageSize" => profile.max_bytes = number(1024..=MESSAGE_BYTES)?,
            "RedrivePolicy" if value.is_empty() => {
                (settings.dead_letter, profile.dead_letter_arn) = (None, None);
                settings.max_deliveries = limits::QUEUE_DELIVERIES_UNLIMITED;
            }
            "RedrivePolicy" => {
                let policy = RedrivePolicy::parse(value)?;
                settings.dead_letter = Some(policy.target);
                settings.max_deliveries = policy.max_receives;
                profile.dead_letter_arn = Some(policy.target_arn);
            }
            "RedriveAllowPolicy" if is_off => profile.allow_policy = None,
            "RedriveAllowPolicy" => profile.allow_policy = Some(AllowPolicy::parse(value)?),
            MANAGED_ENCRYPTION => profile.declines_encryption = is_off || !choice("false", "true")?,
            "FifoQueue" if choice("false", "true")? == profile.is_fifo => {}
            "FifoQueue"
            | "ContentBasedDeduplication"
            | "DeduplicationScope"
            | "FifoThroughputLimit"
                if !profile.is_fifo =>
            {
                return Err(Kind::InvalidAttributeName
                    .because(format!("only a FIFO queue has the attribute {name}")));
            }
            "FifoQueue" => return Err(refuse("FifoQueue cannot be changed".into())),
            "ContentBasedDeduplication" => profile.deduplicates_content = choice("false", "true")?,
            "DeduplicationScope" => {
                profile.deduplicates_per_group = choice("queue", "messageGroup")?
            }
            "FifoThroughputLimit" => {
                profile.is_limited_per_group = choice("perQueue", "perMessageGroupId")?
            }
            // SQS's default, which has no effect without a key.
            "KmsDataKeyReusePeriodSeconds" if value == "300" => {}
            _ if UNSUPPORTED.contains(&name) && is_off => {}
            _ => {
                let remedy = match name {
                    "Policy" => ": remove it, and grant rights with `pilgrimage acl`",
                    _ if UNSUPPORTED.contains(&name) => {
                        ": remove it, start every node with --master-key-file, and set SqsManagedSseEnabled"
                    }
                    _ => "",
                };
                return Err(Kind::InvalidAttributeName.because(format!(
                    "Pilgrimage cannot set the attribute {name}{remedy}"
                )));
            }
        }
        Ok(())
    }
}

/// The attributes that only the coordinator knows.
pub(crate) const COORDINATED: [&str; 5] = [
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible",
    "ApproximateNumberOfMessagesDelayed",
    "VisibilityTimeout",
    "RedrivePolicy",
];

/// Their values, in the same order.
pub(crate) fn coordinated(
    (settings, profile): (&Settings, &Profile),
    counts: [u64; 3],
    endpoint: Endpoint<'_>,
) -> [Option<String>; 5] {
    let [ready, in_flight, delayed] = counts.map(|it| Some(it.to_string()));
    let policy = settings.dead_letter.as_ref().map(|target| {
        // Our own API may have changed the target since.
        let is_target =
            |arn: &String| QueueName::from_arn(arn).is_some_and(|it| it.topic == *target);
        let arn = profile.dead_letter_arn.clone().filter(is_target);
        let arn = arn.unwrap_or_else(|| endpoint.arn(target));
        json!({"deadLetterTargetArn": arn, "maxReceiveCount": settings.max_deliveries})
    });
    [
        ready,
        in_flight,
        delayed,
        Some((settings.lock_ms / 1000).to_string()),
        policy.map(|it| it.to_string()),
    ]
}

impl Queue {
    /// Its `MessageRetentionPeriod`.
    pub(crate) fn period_ms(&self) -> Option<u64> {
        self.profile.retention_ms(self.retention_ms)
    }

    /// Those of the `wanted` attributes that the queue has.
    pub(crate) fn attributes(
        &self,
        wanted: &[String],
        coordinated: [Option<String>; 5],
        is_encrypted: bool,
        endpoint: Endpoint<'_>,
    ) -> Result<Strings> {
        let profile = &self.profile;
        let fifo = |is_on, no: &str, yes| {
            profile
                .is_fifo
                .then(|| if is_on { yes } else { no }.to_owned())
        };
        let seconds = |time: Timestamp| Some((time.0 / 1000).to_string());
        let mut all = vec![
            ("QueueArn", Some(endpoint.arn(&self.name.queue))),
            ("CreatedTimestamp", seconds(self.created_at)),
            (
                "LastModifiedTimestamp",
                seconds(profile.modified_at.unwrap_or(self.created_at)),
            ),
            (
                "MessageRetentionPeriod",
                self.period_ms().map(|ms| (ms / 1000).to_string()),
            ),
            ("DelaySeconds", Some(profile.delay.to_string())),
            (
                "ReceiveMessageWaitTimeSeconds",
                Some(profile.wait.to_string()),
            ),
            ("MaximumMessageSize", Some(profile.max_bytes.to_string())),
            ("FifoQueue", fifo(true, "false", "true")),
            (
                "ContentBasedDeduplication",
                fifo(profile.deduplicates_content, "false", "true"),
            ),
            (
                "DeduplicationScope",
                fifo(profile.deduplicates_per_group, "queue", "messageGroup"),
            ),
            (
                "FifoThroughputLimit",
                fifo(
                    profile.is_limited_per_group,
                    "perQueue",
                    "perMessageGroupId",
                ),
            ),
            (
                "RedriveAllowPolicy",
                profile
                    .allow_policy
                    .as_ref()
                    .map(|it| json!(it).to_string()),
            ),
            (
                MANAGED_ENCRYPTION,
                Some((is_encrypted && !profile.declines_encryption).to_string()),
            ),
            ("All", None),
        ];
        all.extend(COORDINATED.into_iter().zip(coordinated));
        all.extend(UNSUPPORTED.map(|name| (name, None)));
        if let Some(unknown) = wanted
            .iter()
            .find(|it| all.iter().all(|(name, _)| name != it))
        {
            return Err(
                Kind::InvalidAttributeName.because(format!("there is no attribute {unknown}"))
            );
        }
        all.retain(|(name, _)| wanted.iter().any(|it| it == name || it == "All"));
        Ok(all
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect())
    }
}

pub(crate) fn check_tags(tags: &Strings) -> Result<()> {
    let fits = |(key, value): (&String, &String)| {
        (1..=128).contains(&key.chars().count()) && value.chars().count() <= 256
    };
    match tags.len() <= 50 && tags.iter().all(fits) {
        true => Ok(()),
        false => Err(invalid(
            "a queue has at most 50 tags, with keys of 1 to 128 characters and values of up to 256",
        )),
    }
}

//! Looks for an event among those that its source has stored with [former settings](crate::former).

use futures_util::future::try_join_all;

use super::{EventWrite, unless_retryable};
use crate::Result;
use crate::event::Identity;
use crate::former::{Likeness, Reading};
use crate::ids::{self, Entry};
use pilgrimage_core::record::Record;
use pilgrimage_core::tasks::boxed;
use pilgrimage_node::node::Topic;

/// The request as a former reading knows it.
struct Candidate<'a> {
    reading: &'a Reading,
    topic: &'a Topic,
    identity: Identity,
    key: String,
}

impl EventWrite<'_> {
    /// Events in another topic do not count: an owner who has corrected the topic has them sent again.
    fn candidates<'a>(&'a self, topic: &'a Topic) -> Vec<Candidate<'a>> {
        let (sources, body) = (
            self.sources,
            self.event.record.value.clone().unwrap_or_default(),
        );
        let recent = self
            .of
            .former
            .iter()
            .filter(|it| it.reading.topic == self.of.topic && sources.ids.reaches(it.until));
        Vec::from_iter(recent.filter_map(|former| {
            let (reading, name) = (&former.reading, self.of.name.as_str());
            let identity = Identity::of_request(name, &reading.settings(), self.headers, &body)?;
            let key = ids::entry_key(topic.entry.id, &ids::event_key(identity));
            Some(Candidate {
                reading,
                topic,
                identity,
                key,
            })
        }))
    }

    /// `own_key` is that of the event's entry under the present settings, which has led to no record.
    #[boxed]
    pub(super) async fn was_stored_earlier(
        &self,
        topic: &Topic,
        own_key: Option<&str>,
    ) -> Result<bool> {
        let mut candidates = self.candidates(topic);
        candidates.retain(|it| Some(it.key.as_str()) != own_key);
        let entries = try_join_all(Vec::from_iter(
            candidates.iter().map(|it| self.look_up(&it.key)),
        ))
        .await?;
        for (candidate, entry) in candidates.iter().zip(entries) {
            let Some(entry) = entry else { continue };
            if let Some(entry) = self.confirm(candidate, entry).await? {
                // The next retry then needs no record, and a refusal of this event is no longer listed.
                if let Some(key) = own_key {
                    self.sources.ids.put_later(key.to_owned(), entry);
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Where the event is stored, if the candidate's entry is this event's.
    async fn confirm(&self, candidate: &Candidate<'_>, entry: Entry) -> Result<Option<Entry>> {
        let (reading, own) = (candidate.reading, self.event.identity);
        if entry.is_stored(candidate.topic) && own.is_some_and(|it| candidate.identity.implies(it))
        {
            return Ok(Some(entry));
        }
        let settings = reading.settings();
        let is_sought = |it: &Record| Identity::of(it, &settings) == Some(candidate.identity);
        let found = self.search(entry, &is_sought).await;
        let Some((place, stored)) = unless_retryable(found)? else {
            return Ok(None);
        };
        let (entry, present) = (
            Entry::of(candidate.topic, place),
            (self.of.name.as_str(), &self.of.settings),
        );
        let is_retry = match reading.compare(&stored, present, (self.event, self.headers)) {
            Likeness::Retry => true,
            Likeness::SameBody => self.claim(candidate, entry).await?,
            Likeness::Other => false,
        };
        Ok(is_retry.then_some(entry))
    }

    /// A record stands for one event. So only the first identity that comes with its body counts as its retry.
    async fn claim(&self, candidate: &Candidate<'_>, entry: Entry) -> Result<bool> {
        let key = ids::claim_key(&candidate.key, &self.of.settings);
        let identity = self.event.identity.map(Identity::hash);
        if let Some(claim) = self.look_up(&key).await? {
            return Ok(claim.identity == identity);
        }
        let claim = self.sources.ids.put(&key, Entry { identity, ..entry });
        self.if_in_time(claim).await?;
        Ok(true)
    }
}

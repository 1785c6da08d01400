//! Reads the response of the route for jobs line by line, as it arrives.

use std::time::Duration;

use bytes::BytesMut;
use reqwest::Response;
use tokio::time::Instant;

use crate::{ANSWER_BYTES_MAX, Client, ClientError, parse, unexpected};
use pilgrimage_api::v1::{JobId, JobLine};

/// A response that lasts this long after its first line has not passed a proxy that holds responses back.
const STREAMED: Duration = Duration::from_millis(500);

pub(super) struct Lines {
    pub(super) what: String,
    response: Response,
    url: String,
    timeout: Duration,
    unread: BytesMut,
    /// When the first line came, if nothing came with it.
    alone_at: Option<Instant>,
}

impl Lines {
    /// The ids of the first line, and the other lines.
    pub(super) async fn open(
        client: &Client,
        what: String,
        response: Response,
    ) -> Result<(Vec<JobId>, Self), ClientError> {
        let mut lines = Self {
            what,
            response,
            url: client.url().to_owned(),
            timeout: client.options.timeout,
            unread: BytesMut::new(),
            alone_at: None,
        };
        let Some((first, _)) = lines.next().await? else {
            return Err(lines.broken());
        };
        let Some(ids) = first.ids else {
            return Err(unexpected(&lines.what, 200, b"the first line has no ids"));
        };
        lines.alone_at = lines.unread.is_empty().then(Instant::now);
        Ok((ids, lines))
    }

    /// The next line with its length; none after the last.
    pub(super) async fn next(&mut self) -> Result<Option<(JobLine, usize)>, ClientError> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.unread[searched..].iter().position(|it| *it == b'\n') {
                let line = self.unread.split_to(searched + end + 1);
                return Ok(Some((parse(&self.what, 200, &line)?, line.len())));
            }
            searched = self.unread.len();
            if ANSWER_BYTES_MAX < searched {
                return Err(unexpected(&self.what, 200, b"a line is too long"));
            }
            let chunk = self.response.chunk().await.map_err(|error| {
                ClientError::from_reqwest(&error, &self.what, &self.url, Some(self.timeout))
            });
            match chunk? {
                Some(chunk) => self.unread.extend_from_slice(&chunk),
                None if searched == 0 => return Ok(None),
                None => return Err(self.broken()),
            }
        }
    }

    /// Whether more than the first line came at once.
    pub(super) fn came_together(&self) -> bool {
        self.alone_at.is_none()
    }

    /// At its end: whether the response has shown that lines arrive when the node sends them.
    pub(super) fn was_streamed(&self) -> bool {
        self.alone_at.is_some_and(|it| STREAMED <= it.elapsed())
    }

    fn broken(&self) -> ClientError {
        ClientError::Transport {
            what: self.what.clone(),
            why: "the response ended within a line".to_owned(),
        }
    }
}

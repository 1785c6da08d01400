//! Object storage: its state, offloading a topic, and downloading a backup.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use reqwest::{Method, Response};

use super::{Client, ClientError};
use pilgrimage_api::v1::archive::{self, BLOCK_BYTES};
use pilgrimage_api::v1::{HEADER_ESTIMATED_BYTES, ObjectStore, Offloaded};
use pilgrimage_core::types::TopicName;

/// Longest wait for an offload, which may have a topic's whole history to upload.
const OFFLOAD_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How much longer than `stall_timeout` a backup may be silent: the node waits for leaders and open transactions.
const BACKUP_WAIT: Duration = Duration::from_secs(120);
/// Largest file of a backup that is held in memory. Only a restore point can exceed a few dozen MiB.
const FILE_BYTES_MAX: u64 = 1 << 30;

impl Client {
    /// The state of the cluster's object store.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn object_store(&self) -> Result<ObjectStore, ClientError> {
        self.request(Method::GET, "/v1/object-store").json().await
    }

    /// Uploads a topic now. When it returns, the records, group offsets and metadata that were committed before the
    /// call can be restored. Waits up to an hour for that.
    ///
    /// # Errors
    /// `topic_not_found`; `conflict` without an object store, or if the topic is not tiered; any [`ClientError`].
    pub async fn offload_topic(&self, topic: &TopicName) -> Result<Offloaded, ClientError> {
        let call = self.request(Method::POST, &format!("/v1/topics/{topic}/offload"));
        call.repeatable(true).waiting(OFFLOAD_TIMEOUT).json().await
    }

    /// Begins a consistent backup of the cluster. It needs the role `admin`.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn backup(&self) -> Result<BackupDownload, ClientError> {
        let call = self.request(Method::GET, "/v1/backup").unbounded();
        let (what, stall) = (call.what.clone(), self.options.stall_timeout + BACKUP_WAIT);
        let Ok(sent) = tokio::time::timeout(stall, call.send()).await else {
            return Err(ClientError::Timeout { what, after: stall });
        };
        let response = sent?;
        let estimate = response.headers().get(HEADER_ESTIMATED_BYTES);
        let Some(estimated_bytes) = estimate.and_then(|it| it.to_str().ok()?.parse().ok()) else {
            let status = response.status().as_u16();
            return Err(super::unexpected(&what, status, b"this is not a backup"));
        };
        Ok(BackupDownload {
            response,
            what,
            url: self.url().to_owned(),
            stall,
            estimated_bytes,
            unread: Bytes::new(),
            is_complete: false,
        })
    }
}

/// A backup that is being received, file by file. Dropping it ends the backup.
#[derive(Debug)]
pub struct BackupDownload {
    response: Response,
    what: String,
    url: String,
    stall: Duration,
    estimated_bytes: u64,
    unread: Bytes,
    is_complete: bool,
}

impl BackupDownload {
    /// The node's estimate of the total size of the files.
    pub fn estimated_bytes(&self) -> u64 {
        self.estimated_bytes
    }

    /// The next file: its path, which is relative and stays inside the backup's directory, and its contents. The last
    /// file is the restore point; then it returns `None`.
    ///
    /// # Errors
    /// The node's reason if the backup failed; any [`ClientError`]. The backup is then incomplete, and cannot be
    /// resumed.
    pub async fn next_file(&mut self) -> Result<Option<(String, Bytes)>, ClientError> {
        if self.is_complete {
            return Ok(None);
        }
        let block = self.take(BLOCK_BYTES).await?;
        let header = block.first_chunk().and_then(archive::parse_header);
        let Some((path, size)) = header else {
            return Err(self.invalid("the archive is corrupt, or ends before its restore point"));
        };
        if path != archive::ERROR_FILE && !archive::is_in_layout(&path) {
            return Err(self.invalid(&format!("{path:?} is not a file of a backup")));
        }
        if FILE_BYTES_MAX < size {
            return Err(self.invalid(&format!("{path} is larger than {FILE_BYTES_MAX} bytes")));
        }
        let contents = self.take(size as usize).await?;
        if path == archive::ERROR_FILE {
            let what = self.what.clone();
            let problem = super::parse(&what, 200, &contents)?;
            return Err(ClientError::Problem { what, problem });
        }
        self.take(archive::padding(contents.len())).await?;
        self.is_complete = archive::is_restore_point(&path);
        Ok(Some((path, contents)))
    }

    async fn take(&mut self, size: usize) -> Result<Bytes, ClientError> {
        let mut taken = BytesMut::new();
        while taken.len() < size {
            if self.unread.is_empty() {
                self.unread = self.receive().await?;
            }
            let part = self.unread.len().min(size - taken.len());
            taken.extend_from_slice(&self.unread[..part]);
            self.unread.advance(part);
        }
        Ok(taken.freeze())
    }

    async fn receive(&mut self) -> Result<Bytes, ClientError> {
        let received = tokio::time::timeout(self.stall, self.response.chunk()).await;
        let (what, after) = (self.what.clone(), self.stall);
        match received {
            Ok(Ok(Some(chunk))) => Ok(chunk),
            Ok(Ok(None)) => {
                let why = "the response ended before the restore point".into();
                Err(ClientError::Transport { what, why })
            }
            Ok(Err(error)) => Err(ClientError::from_reqwest(&error, &what, &self.url, None)),
            Err(_) => Err(ClientError::Timeout { what, after }),
        }
    }

    fn invalid(&self, why: &str) -> ClientError {
        super::unexpected(&self.what, 200, why.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{answer, json, peer};
    use pilgrimage_api::v1::Problem;
    use pilgrimage_core::types::Code;

    fn file(path: &str, contents: &[u8]) -> Vec<u8> {
        let contents = Bytes::copy_from_slice(contents);
        archive::entry(path, contents, 0).unwrap().concat()
    }

    async fn download(body: &[u8]) -> Result<Vec<(String, Bytes)>, ClientError> {
        let header = format!("{HEADER_ESTIMATED_BYTES}: 9\r\n");
        let (client, _) = peer(vec![answer("200 OK", &header, body)]).await;
        let (mut backup, mut files) = (client.backup().await?, Vec::new());
        assert_eq!(backup.estimated_bytes(), 9);
        while let Some(file) = backup.next_file().await? {
            files.push(file);
        }
        Ok(files)
    }

    #[tokio::test]
    async fn a_backup_is_complete_only_with_its_restore_point() {
        let data = vec![7; 100_000];
        let first = file("topics/t/0/1.data", &data);
        let whole = [&first, &file("restore-points/1", b"point")[..]].concat();
        assert_eq!(
            download(&whole).await.unwrap(),
            [
                ("topics/t/0/1.data".to_owned(), Bytes::from(data)),
                ("restore-points/1".to_owned(), Bytes::from("point"))
            ]
        );
        let ended = [&first, archive::END].concat();
        for cut in [
            &[],
            &first[..600],
            &first,
            &whole[..whole.len() - 510],
            &ended,
        ] {
            let error = download(cut).await.unwrap_err().to_string();
            assert!(error.contains("restore point"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_backup_that_fails_in_mid_stream_gives_the_nodes_reason() {
        let problem = Problem::new(Code::NodeUnreachable, "the store is down");
        let report = file(archive::ERROR_FILE, &serde_json::to_vec(&problem).unwrap());
        let body = [file("owner/1", b""), report].concat();
        let error = download(&body).await.unwrap_err();
        assert_eq!(error.code(), Some(Code::NodeUnreachable));
        assert!(error.to_string().contains("the store is down"), "{error}");
    }

    #[tokio::test]
    async fn a_file_outside_the_layout_is_refused() {
        let error = download(&file(".profile", b"x")).await.unwrap_err();
        assert!(error.to_string().contains("not a file of a backup"));
    }

    #[tokio::test]
    async fn a_node_without_a_store_has_no_state() {
        let (client, _) = peer(vec![json("200 OK", r#"{"enabled":false}"#)]).await;
        let store = client.object_store().await.unwrap();
        assert_eq!((store.enabled, store.state), (false, None));
    }
}

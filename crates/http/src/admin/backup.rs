//! Streams a backup of the cluster as a tar archive.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};

use crate::AdmittedApp;
use crate::error::ApiError;
use crate::schemas::Binary;
use pilgrimage_api::v1::{HEADER_ESTIMATED_BYTES, TAR, archive};
use pilgrimage_core::types::{Code, Outcome};

/// The route's path.
pub(crate) const PATH: &str = "/v1/backup";
/// How long a failure's reason has to reach the client. Aborting a response discards what is still buffered.
const ABORT_DELAY: Duration = Duration::from_secs(1);

/// Streams a consistent backup of the running cluster.
///
/// The last file of the tar archive is the restore point. If the backup fails after it has begun, the archive gets
/// the file `ERROR.json` with a problem document, and the response is aborted.
#[utoipa::path(get, path = "/v1/backup", tag = "Object storage", responses(
    (status = 200, body = Binary, content_type = "application/x-tar", headers(
        ("Pilgrimage-Estimated-Bytes" = u64, description = "An estimate of the total size of the files"),
    )),
))]
pub(crate) async fn get_backup(app: AdmittedApp) -> Result<impl IntoResponse, ApiError> {
    let backup = app.object_storage.backup().await?;
    let modified = u64::try_from(app.admin.time().now().0 / 1000).unwrap_or(0);
    let estimate = backup.estimated_bytes().to_string();
    let files = stream::unfold((backup, app), |(mut backup, app)| async move {
        let file = match app
            .shared
            .stop
            .run_until_cancelled(backup.next_file())
            .await
        {
            // Only an admin gets here, so the cause is not hidden.
            Some(file) => file?.map_err(|error| ApiError::new(error.code(), error.to_string())),
            None => Err(ApiError::new(Code::NotReady, "the node is shutting down")),
        };
        Some((file, (backup, app)))
    });
    let disposition = "attachment; filename=\"pilgrimage-backup.tar\"";
    Ok((
        [
            (header::CONTENT_TYPE, TAR),
            (header::CONTENT_DISPOSITION, disposition),
        ],
        [(HEADER_ESTIMATED_BYTES, estimate)],
        Body::from_stream(tar(files, modified)),
    ))
}

/// The archive of `files`. It ends with an error after the first of theirs.
fn tar(
    files: impl Stream<Item = Result<(String, Bytes), ApiError>>,
    modified: u64,
) -> impl Stream<Item = io::Result<Bytes>> {
    let entries = stream::unfold(Some(Box::pin(files)), move |files| async move {
        let mut files = files?;
        let Some(file) = files.next().await else {
            return Some((vec![Ok(Bytes::from_static(archive::END))], None));
        };
        let entry = file.and_then(|(path, contents)| {
            archive::entry(&path, contents, modified)
                .map_err(|error| ApiError::new(Code::Internal, format!("{path}: {error}")))
        });
        Some(match entry {
            Ok(parts) => (parts.map(Ok).into(), Some(files)),
            Err(error) => {
                tracing::warn!(%error, "a backup failed");
                let parts = failure(&error, modified).unwrap_or_default();
                let abort = Err(io::Error::other(error));
                (parts.into_iter().map(Ok).chain([abort]).collect(), None)
            }
        })
    });
    entries.flat_map(stream::iter).then(|part| async {
        if part.is_err() {
            tokio::time::sleep(ABORT_DELAY).await;
        }
        part
    })
}

/// The reason as a file, then a header without its file: `tar` reports no error for an archive that ends between
/// two files.
fn failure(error: &ApiError, modified: u64) -> io::Result<Vec<Bytes>> {
    let reason = error.clone().with_outcome(Outcome::Refused).to_json();
    let reason = archive::entry(archive::ERROR_FILE, reason.into(), modified)?;
    let [header, ..] = archive::entry("INCOMPLETE", archive::END.into(), modified)?;
    Ok(reason.into_iter().chain([header]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failure_is_written_into_the_archive_and_then_aborts_it() {
        let files = [
            Ok(("owner/1".to_owned(), Bytes::from("a"))),
            Err(ApiError::new(Code::NodeUnreachable, "the store is down")),
            Ok(("restore-points/1".to_owned(), Bytes::from("b"))),
        ];
        let mut parts: Vec<_> = tar(stream::iter(files), 0).collect().await;
        assert!(parts.pop().unwrap().is_err());
        let parts: Vec<Bytes> = parts.into_iter().map(Result::unwrap).collect();
        let headers = parts.iter().step_by(3);
        let paths = headers.map(|it| archive::parse_header(it.first_chunk().unwrap()).unwrap().0);
        assert_eq!(
            paths.collect::<Vec<_>>(),
            ["owner/1", "ERROR.json", "INCOMPLETE"]
        );
        let problem: pilgrimage_api::v1::Problem = serde_json::from_slice(&parts[4]).unwrap();
        assert_eq!(
            (problem.code, problem.detail.as_str(), parts.len()),
            (Code::NodeUnreachable, "the store is down", 7)
        );
    }
}

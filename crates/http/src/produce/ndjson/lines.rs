//! Takes the lines off a body.

use bytes::{Bytes, BytesMut};

use super::GROUP_BYTES;
use crate::AdmittedApp;
use crate::codec::body::Progress;
use crate::codec::pieces::Pieces;
use crate::error::ApiError;
use pilgrimage_broker::budget::{Budget, Share};
use pilgrimage_core::types::{Code, limits};

/// Bytes of a line, and of a group, that are in no budget.
pub(super) fn uncounted_bytes(app: &AdmittedApp) -> usize {
    match app.budgets.is_limited() {
        true => 32 * 1024,
        false => GROUP_BYTES,
    }
}

/// The refusal of a line that no node holds at once.
pub(super) fn too_long() -> ApiError {
    let detail = format!("a line is longer than {} bytes", limits::JSON_BODY_BYTES);
    ApiError::new(Code::TooLarge, detail)
}

/// A line without its end, or a part of one that is too long.
pub(super) struct Line {
    pub(super) text: Bytes,
    /// Bytes of the line in front of `text`.
    pub(super) from: usize,
    /// More of the line follows.
    pub(super) continues: bool,
}

/// Takes lines off a body.
pub(super) struct Lines {
    pieces: Pieces,
    /// The budget for request bodies, on the caller's account.
    pub(super) requests: Budget,
    piece: Bytes,
    /// The line that the piece begins in the middle of.
    partial: BytesMut,
    /// Memory for a partial line that has grown long.
    share: Share,
    admitted: usize,
    /// Memory for the group that is being collected.
    pub(super) group_share: Share,
    /// Memory for decompressing the body.
    window_share: Share,
    progress: Progress,
    ended: bool,
    /// Whether a line that is too long is returned in parts, instead of being an error.
    splits: bool,
    /// Bytes of the current line that were returned in parts.
    returned: usize,
}

impl Lines {
    pub(super) fn new(pieces: Pieces, requests: Budget, splits: bool) -> Self {
        Self {
            pieces,
            requests,
            piece: Bytes::new(),
            partial: BytesMut::new(),
            share: Share::default(),
            admitted: 0,
            group_share: Share::default(),
            window_share: Share::default(),
            progress: Progress::new(),
            ended: false,
            splits,
            returned: 0,
        }
    }

    /// The next line; none at the end of the body. Cancel-safe: all that was read
    /// stays here.
    pub(super) async fn next(&mut self, app: &AdmittedApp) -> Result<Option<Line>, ApiError> {
        loop {
            let end = self.piece.iter().position(|byte| *byte == b'\n');
            if self.splits
                && let Some(part) = self.take_part(end.unwrap_or(self.piece.len()))
            {
                return Ok(Some(part));
            }
            if let Some(at) = end {
                let end = self.piece.split_to(at + 1).slice(..at);
                return Ok(Some(self.complete(end)));
            }
            if self.ended {
                let rest = std::mem::take(&mut self.piece);
                let line = self.complete(rest);
                return Ok((!line.text.is_empty() || line.from != 0).then_some(line));
            }
            if !self.piece.is_empty() {
                let rest = std::mem::take(&mut self.piece);
                self.partial.extend_from_slice(&rest);
                self.admit_partial(app)?;
            }
            let next = self.progress.next(
                &mut self.pieces,
                self.admitted + self.group_share.bytes(),
                &self.requests,
            );
            match next.await? {
                Some(piece) => self.piece = piece,
                None => self.ended = true,
            }
            self.admit_window(app)?;
        }
    }

    fn admit_window(&mut self, app: &AdmittedApp) -> Result<(), ApiError> {
        let (Some(budget), bytes @ 1..) = (&app.shared.zstd_windows, self.pieces.window_bytes())
        else {
            return Ok(());
        };
        budget
            .of_caller()
            .cover(&mut self.window_share, bytes)
            .map_err(|_| {
                let why = "other streams have all the memory for zstd windows; retry, or use gzip";
                ApiError::new(Code::Overloaded, why)
            })
    }

    fn admit_partial(&mut self, app: &AdmittedApp) -> Result<(), ApiError> {
        if limits::JSON_BODY_BYTES < self.partial.len() {
            return Err(too_long());
        }
        self.admitted = self.partial.len().saturating_sub(uncounted_bytes(app));
        Ok(self.requests.cover(&mut self.share, self.admitted)?)
    }

    /// The next part of the line, if it is too long with `more` bytes of the piece. A retry gets the same parts,
    /// however its body arrives.
    fn take_part(&mut self, more: usize) -> Option<Line> {
        let size = match self.returned {
            0 => limits::JSON_BODY_BYTES,
            _ => GROUP_BYTES,
        };
        let missing = size.saturating_sub(self.partial.len());
        if more <= missing {
            return None;
        }
        let end = self.piece.split_to(missing);
        let (text, from) = (self.joined(end), self.returned);
        self.returned += text.len();
        Some(Line {
            text,
            from,
            continues: true,
        })
    }

    fn complete(&mut self, end: Bytes) -> Line {
        let mut text = self.joined(end);
        if text.last() == Some(&b'\r') {
            text.truncate(text.len() - 1);
        }
        Line {
            text,
            from: std::mem::take(&mut self.returned),
            continues: false,
        }
    }

    fn joined(&mut self, end: Bytes) -> Bytes {
        if self.partial.is_empty() {
            return end;
        }
        self.partial.extend_from_slice(&end);
        (self.share, self.admitted) = (Share::default(), 0);
        std::mem::take(&mut self.partial).freeze()
    }
}

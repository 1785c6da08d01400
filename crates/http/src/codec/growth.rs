//! Charges what a request grows to while its records are decoded.

use crate::AdmittedApp;
use crate::error::ApiError;
use pilgrimage_broker::budget::{
    BRIEF_TIMEOUT, Budget, DECODED_RECORD_BYTES, Exhausted, Share, header_memory,
};
use pilgrimage_core::record::Record;
use pilgrimage_core::types::Code;

/// Decoding runs this far ahead of its share, so that a list asks the budget once for many records.
const STEP_BYTES: usize = 64 * 1024;

/// Is told each decoded record, and says whether to keep it. The parser goes on either way.
pub(crate) type Keep<'a> = &'a mut dyn FnMut(&Record) -> bool;

/// The memory that one request takes beyond its body.
pub(crate) struct Growth {
    budget: Budget,
    share: Share,
    /// What it has grown to so far, and how much of that the share was last asked to cover.
    bytes: usize,
    asked: usize,
    /// Copies of the body, which has a limit of its own.
    copies: usize,
    is_covered: bool,
    /// What the request's headers add to each record.
    common: usize,
    /// The most that one request may grow to; none without a memory limit.
    most: Option<usize>,
}

impl Growth {
    pub(crate) fn new(app: &AdmittedApp, common: usize) -> Self {
        Self {
            budget: app.budgets.decoded.of_caller(),
            share: Share::default(),
            bytes: 0,
            asked: 0,
            copies: 0,
            is_covered: true,
            common,
            most: app.budgets.plan.limit().map(|bytes| bytes as usize / 4),
        }
    }

    /// Runs a parser, and returns its records with their share. If the budget is short, the first run only measures,
    /// and a second one follows a wait.
    pub(crate) async fn decode<T>(
        mut self,
        parse: impl Fn(Keep<'_>) -> Result<T, ApiError>,
    ) -> Result<(T, Share), ApiError> {
        let parsed = parse(&mut |record| self.add_record(record))?;
        // One record without headers is hardly larger than its body.
        if self.bytes <= DECODED_RECORD_BYTES + self.common || self.cover() {
            return Ok((parsed, self.share));
        }
        drop((parsed, std::mem::take(&mut self.share)));
        self.check_size()?;
        let share = Box::pin(self.budget.take_within(self.bytes, BRIEF_TIMEOUT)).await?;
        Ok((parse(&mut |_| true)?, share))
    }

    /// Counts a record that was just decoded. False once the request has outgrown its share.
    pub(crate) fn add_record(&mut self, record: &Record) -> bool {
        // Without a limit, the budget has never refused a request for the headers of its records.
        let headers = self.most.map_or(0, |_| header_memory(record));
        self.bytes += DECODED_RECORD_BYTES + self.common + headers;
        if self.asked + STEP_BYTES < self.bytes {
            self.cover();
        }
        self.is_covered
    }

    /// Charges `bytes` that are about to be allocated, or refuses the request.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.bytes += bytes;
        self.check()
    }

    /// Refuses the request unless its share covers all that it has grown to.
    pub(crate) fn check(&mut self) -> Result<(), ApiError> {
        if self.cover() {
            return Ok(());
        }
        self.check_size()?;
        Err(Exhausted::Requests.into())
    }

    /// As [`reserve`](Self::reserve), for copies of the body.
    pub(crate) fn reserve_copies(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.copies += bytes;
        self.check()
    }

    fn cover(&mut self) -> bool {
        self.asked = self.bytes;
        self.is_covered = self.is_covered
            && self.most.is_none_or(|most| self.bytes <= most)
            && (self.budget.cover(&mut self.share, self.copies + self.bytes)).is_ok();
        self.is_covered
    }

    fn check_size(&self) -> Result<(), ApiError> {
        let Some(most) = self.most.filter(|most| *most < self.bytes) else {
            return Ok(());
        };
        let detail = format!(
            "the decoded request would take more than {} MiB, a quarter of this node's memory_limit; send fewer \
             records at once, or send them as application/x-ndjson",
            most >> 20
        );
        Err(ApiError::new(Code::TooLarge, detail))
    }
}

//! The memory budget for responses that clients have not read yet.
//!
//! HTTP/2 lets a client send hundreds of requests on one connection and read no response. All unread
//! responses share one budget; when it is exhausted, those left unread for long are dropped.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use bytes::Bytes;
use futures_util::stream;

use crate::App;
use crate::conn::middleware::Peer;
use crate::error::ApiError;
use crate::router::known_peer;
use pilgrimage_broker::budget::{
    BRIEF_TIMEOUT, Budget, Budgets, RESPONSE_TIMEOUT, ReadBudget, ReadMemory, SMALL_BYTES, Share,
};
use pilgrimage_core::types::limits;

/// Under a memory limit, how long a piece may stay unread while others need its memory.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(3);

/// The pieces that one connection has not taken yet, by the turn in which they were made.
#[derive(Debug, Default)]
pub(crate) struct Untaken {
    turn: AtomicUsize,
    pieces: [AtomicUsize; 2],
}

impl Untaken {
    /// Begins another turn. Whether a piece is left of one that had ended before the last began.
    fn is_stuck(&self) -> bool {
        let last = self.turn.fetch_xor(1, Ordering::Relaxed);
        self.pieces[last ^ 1].load(Ordering::Relaxed) != 0
    }

    /// Ends when memory is short and the connection has left a piece lying for `patience`.
    pub(crate) async fn in_the_way(&self, budgets: &Budgets, mut patience: Duration) {
        if budgets.is_limited() {
            patience = patience.min(UNREAD_TIMEOUT);
        }
        loop {
            tokio::time::sleep(patience).await;
            if self.is_stuck()
                && (budgets.responses.is_short() || budgets.reads.needs_shares_back())
            {
                return;
            }
        }
    }
}

/// A piece of an answer, with its room.
struct Piece {
    bytes: Bytes,
    connection: Arc<Untaken>,
    turn: usize,
    _room: Share,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.connection.pieces[self.turn].fetch_sub(1, Ordering::Relaxed);
    }
}

/// What a request reads into: the node's memory, on its connection's account.
pub(crate) struct ResponseBudget {
    memory: Budget,
    reads: ReadBudget,
    timeout: Duration,
    /// Whether the response has begun, and can no longer be refused.
    has_begun: AtomicBool,
    connection: Arc<Untaken>,
}

impl FromRequestParts<Arc<App>> for ResponseBudget {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, ApiError> {
        Ok(Self::new(app, known_peer(&parts.extensions)?))
    }
}

/// The memory of a read: for its response, and for the batches from which that is made.
pub(crate) type Room = ReadMemory;

impl ResponseBudget {
    pub(crate) fn new(app: &App, peer: &Peer) -> Self {
        Self {
            reads: app.admission.budgets().reads.clone(),
            timeout: RESPONSE_TIMEOUT,
            has_begun: false.into(),
            memory: app.admission.budgets().responses.of_caller(),
            connection: peer.untaken.clone(),
        }
    }

    /// Takes room for about `bytes` that are to be read. To be given back while there is nothing to
    /// read.
    ///
    /// # Errors
    /// There is none for a while.
    pub(crate) async fn take(&self, bytes: usize) -> Result<Room, ApiError> {
        let (bytes, wanted) = (bytes.max(2 * self.reads.batch_bytes()), bytes);
        let is_limited = self.reads.is_counted();
        let timeout = match is_limited && !self.has_begun.load(Ordering::Relaxed) {
            true => BRIEF_TIMEOUT,
            false => self.timeout,
        };
        let response = match self.memory.take_within(bytes, timeout).await {
            // The response may turn out small.
            Err(_) if is_limited => Share::default(),
            taken => taken?,
        };
        let mut room = self.reads.reserve(wanted).await;
        room.response = response;
        Ok(room)
    }

    /// Whether other readers are likely to wait for room.
    pub(crate) fn is_contended(&self) -> bool {
        self.reads.is_short() || self.memory.is_short()
    }

    /// Lets the readers that wait go first, between two steps of a scan that has `rendered` so many bytes. Returns what
    /// it keeps for a next step of `bytes`.
    pub(crate) async fn pass_turn(
        &self,
        mut room: Room,
        rendered: usize,
        bytes: usize,
    ) -> Option<Room> {
        if self.reads.is_counted() && rendered <= SMALL_BYTES {
            return None;
        }
        if self.reads.is_counted() && self.reads.is_short() && rendered <= room.response.bytes() {
            room.read = Share::default();
            room.renew(self.reads.take(bytes).await);
        }
        Some(room)
    }

    /// Returns when a response of this size would fit. Under a memory limit, the read budget sees to that.
    pub(crate) async fn await_room(&self, bytes: usize) -> Result<(), ApiError> {
        if !self.reads.is_counted() {
            self.memory.take_within(bytes, self.timeout).await?;
        }
        Ok(())
    }

    /// Makes the room large enough for what was read. The share of the read may serve instead.
    ///
    /// # Errors
    /// There is no more.
    pub(crate) fn cover(&self, room: &mut Room, bytes: usize) -> Result<(), ApiError> {
        match self.memory.cover(&mut room.response, bytes) {
            Err(_) if bytes <= room.read.bytes() => Ok(()),
            Err(_) if self.reads.is_counted() && bytes <= SMALL_BYTES => Ok(()),
            covered => Ok(covered?),
        }
    }

    /// Hands out pieces that were read without taking room before, as whoever reads may have to wait for
    /// records: now there has to be room. Under a memory limit they keep the share of their `read` instead of waiting.
    ///
    /// # Errors
    /// There is none for a while.
    pub(crate) async fn hand_over(
        &self,
        read: Share,
        pieces: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, ApiError> {
        let all = pieces.iter().map(Bytes::len).sum::<usize>();
        // One answer may be larger than all the room; then it has it alone.
        let mut room = match self.reads.is_counted() {
            true => self.memory.try_take(all).unwrap_or(read),
            false => {
                self.memory
                    .take_within(all.min(limits::UNREAD_ANSWER_BYTES / 2), self.timeout)
                    .await?
            }
        };
        let pieces = pieces
            .into_iter()
            .map(|bytes| self.piece(room.split(bytes.len()), bytes));
        Ok(pieces.collect())
    }

    /// The same as the body of a response.
    pub(crate) async fn body(&self, read: Share, pieces: Vec<Bytes>) -> Result<Body, ApiError> {
        let mut pieces = self.hand_over(read, pieces).await?;
        Ok(match pieces.len() {
            0 | 1 => pieces.pop().unwrap_or_default().into(),
            _ => Body::from_stream(stream::iter(pieces.into_iter().map(Ok::<_, Infallible>))),
        })
    }

    /// Binds the room to the piece: it is free when the client has taken that.
    ///
    /// # Errors
    /// As [`cover`](Self::cover).
    pub(crate) fn hand_out(&self, mut room: Room, bytes: Bytes) -> Result<Bytes, ApiError> {
        self.cover(&mut room, bytes.len())?;
        let is_short = room.response.bytes() < bytes.len().min(room.read.bytes());
        let mut share = match is_short && SMALL_BYTES < bytes.len() {
            true => room.read,
            false => room.response,
        };
        Ok(self.piece(share.split(bytes.len()), bytes))
    }

    fn piece(&self, room: Share, bytes: Bytes) -> Bytes {
        self.has_begun.store(true, Ordering::Relaxed);
        let turn = self.connection.turn.load(Ordering::Relaxed);
        self.connection.pieces[turn].fetch_add(1, Ordering::Relaxed);
        Bytes::from_owner(Piece {
            bytes,
            connection: self.connection.clone(),
            turn,
            _room: room,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use pilgrimage_broker::budget::{Account, Decompression, Exhausted};
    use pilgrimage_core::types::Code;
    use pilgrimage_core::types::memory::MemoryPlan;

    fn budget(bytes: usize) -> ResponseBudget {
        ResponseBudget {
            memory: Budget::new(bytes, Exhausted::Responses),
            reads: ReadBudget::default(),
            timeout: Duration::from_millis(30),
            has_begun: false.into(),
            connection: Arc::default(),
        }
    }

    #[tokio::test]
    async fn a_reader_that_waits_gets_its_turn_between_two_steps_of_a_scan() {
        let plan = MemoryPlan::new(Some(256 << 20)).unwrap();
        let reads = ReadBudget::new(&Account::new(plan), plan, Decompression::default());
        let (budget, step) = (
            ResponseBudget {
                reads,
                ..budget(1 << 30)
            },
            4 << 20,
        );
        for rendered in [0, 2 * SMALL_BYTES] {
            let scan = budget.take(step).await.unwrap();
            let mut other = Box::pin(budget.take(step));
            assert!((&mut other).now_or_never().is_none());
            let mut passing = Box::pin(budget.pass_turn(scan, rendered, step));
            let _kept = (&mut passing).now_or_never();
            assert!(other.now_or_never().is_some());
        }
    }

    #[tokio::test]
    async fn room_is_taken_before_reading_and_free_when_the_client_has_taken_the_piece() {
        let budget = budget(10);
        let room = budget.take(8).await.unwrap();
        let piece = budget.hand_out(room, Bytes::from("12345")).unwrap();
        assert_eq!(budget.memory.free(), 5);
        let refused = budget.take(6).await.unwrap_err();
        assert_eq!(refused.code(), Code::Overloaded);
        let (room, ()) = tokio::join!(budget.take(6), async { drop(piece) });
        let larger = budget.hand_out(room.unwrap(), Bytes::from("12345678901"));
        assert_eq!(larger.unwrap_err().code(), Code::Overloaded);
        assert_eq!(budget.memory.free(), 10);
    }

    #[tokio::test]
    async fn only_a_piece_that_lies_for_a_whole_turn_is_stuck() {
        let budget = budget(10);
        let piece = async || {
            let room = budget.take(1).await.unwrap();
            budget.hand_out(room, Bytes::from("1")).unwrap()
        };
        let first = piece().await;
        assert!(!budget.connection.is_stuck());
        let second = piece().await;
        assert!(budget.connection.is_stuck());
        drop(first);
        assert!(
            budget.connection.is_stuck(),
            "the second one lies there still"
        );
        drop(second);
        assert!(!budget.connection.is_stuck());
    }
}

//! Gives a reservation back when its consumer disconnects, so that others need not wait for it to expire.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::{MessageReader, Take};
use crate::GroupError;
use crate::coordinators::CoordinatorRequest;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::Reservation;
use pilgrimage_node::node::Node;

/// Work that continues in a task of its own if its request is dropped.
pub(super) struct RunsOnDrop<T: Send + 'static> {
    node: Arc<Node>,
    work: Option<BoxFuture<'static, T>>,
}

impl<T: Send + 'static> RunsOnDrop<T> {
    async fn run(node: Arc<Node>, work: BoxFuture<'static, T>) -> T {
        let mut guard = Self { node, work: None };
        let output = guard.work.insert(work).await;
        guard.dismiss();
        output
    }

    pub(super) fn dismiss(mut self) {
        self.work = None;
    }
}

impl<T: Send + 'static> Drop for RunsOnDrop<T> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            let tasks = self.node.tasks();
            let work = tasks.stopping().run_until_cancelled_owned(work);
            tasks.spawn_for_request("abandoned-acquire", work.map(drop));
        }
    }
}

/// The response to a request that may reserve messages.
pub(super) struct Reserving<T> {
    pub(super) response: T,
    /// To be dismissed once the messages are taken.
    pub(super) give_back: RunsOnDrop<()>,
}

impl MessageReader {
    /// Sends such a request. Safe to cancel.
    pub(super) async fn reserve<Q: CoordinatorRequest>(
        &self,
        queue: &GroupName,
        request: Q,
        reservation_of: fn(&Q::Response) -> Option<&Reservation>,
    ) -> Result<Reserving<Q::Response>, GroupError> {
        let (node, coordinators) = (self.node.clone(), self.coordinators.clone());
        let queue = queue.clone();
        let reserving = async move {
            let response = coordinators.request(&queue, request).await?;
            let work = reservation_of(&response).cloned().map(|reservation| {
                let giving_back = async move {
                    let mut take = Take::new(&queue, reservation);
                    take.unread.extend(0..take.reservation.reads.len());
                    // If this fails, the reservation has ended or will expire.
                    let _ = coordinators.request(&queue, take).await;
                };
                giving_back.boxed()
            });
            Ok(Reserving {
                response,
                give_back: RunsOnDrop { node, work },
            })
        };
        RunsOnDrop::run(self.node.clone(), reserving.boxed()).await
    }
}

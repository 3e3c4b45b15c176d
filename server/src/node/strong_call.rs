//! A call for strong keys, from the driver's queue to its answer.

use super::handle::{NodeHandle, QueueItem, RequestError};
use super::replies::PendingReply;
use meridian_core::base::id::RequestId;
use meridian_core::node::Input;
use meridian_core::strong::{StrongAnswer, StrongCall};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A call that the node has taken. Dropping it withdraws the call.
pub struct OpenCall<'a> {
    node: &'a NodeHandle,
    /// The id of the call, until it is answered or cancelled.
    id: Option<RequestId>,
    answer: oneshot::Receiver<StrongAnswer>,
}

impl<'a> OpenCall<'a> {
    /// Sends a call to the node.
    ///
    /// # Errors
    /// The node takes no requests.
    pub fn begin(node: &'a NodeHandle, call: StrongCall) -> Result<Self, RequestError> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = RequestId(NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let (reply, answer) = PendingReply::at(node.reply_queue);
        node.enqueue(QueueItem::Strong(Box::new((id, call, reply))))?;
        Ok(OpenCall { node, id: Some(id), answer })
    }

    /// Waits for the answer. Must not be called again after it has returned.
    ///
    /// # Errors
    /// The node has stopped.
    pub async fn answer(&mut self) -> Result<StrongAnswer, RequestError> {
        let answer = (&mut self.answer).await;
        self.id = None;
        answer.map_err(|_| RequestError::Unknown)
    }

    /// Makes the node answer at once.
    pub fn cancel(&mut self) {
        // Without a runtime the node is stopping.
        if let (Some(id), Ok(runtime)) = (self.id.take(), Handle::try_current()) {
            let node = self.node.clone();
            runtime.spawn(async move { node.send(Input::StrongCancel { id }, None).await });
        }
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.cancel();
    }
}

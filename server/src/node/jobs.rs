//! The steps of Redis jobs that the driver runs as transactions.

use super::channels::Channels;
use super::handle::{NodeHandle, QueueItem, RequestError};
use super::replies::PendingReply;
use meridian_core::base::id::NodeId;
use meridian_redis::job::{Job, Run};
use meridian_redis::store::Audience;
use meridian_redis::terms::Terms;

/// A run after a step of the driver.
pub(crate) type Stepped = Result<Box<Run>, (RequestError, Option<Box<Run>>)>;

impl NodeHandle {
    /// Lets the driver do the next step of a run, and waits until it is durable. A full queue makes
    /// it wait too.
    ///
    /// # Errors
    /// The node has stopped. The run comes back if the driver has not taken it.
    pub(crate) async fn step_job(&self, run: Box<Run>) -> Stepped {
        let Ok(place) = self.queue.reserve().await else { return Err((RequestError::Stopped, Some(run))) };
        let (reply, receiver) = PendingReply::at(self.reply_queue);
        place.send(QueueItem::Job(run, reply));
        receiver.await.map_err(|_| (RequestError::Unknown, None))
    }

    /// Waits until readers see the writes of all steps so far, or until the node has stopped.
    pub(crate) async fn await_steps(&self) {
        let empty = Job { units: [].into(), terms: Terms::unlimited(0).into(), shards: None };
        let _stopped = self.step_job(Box::new(Run::new(empty))).await;
    }
}

impl Audience for Channels {
    fn receivers(&self, channel: &[u8]) -> usize {
        self.receivers(channel)
    }

    fn audience(&self, channel: &[u8]) -> Vec<NodeId> {
        self.audience(channel)
    }

    fn subscribers(&self, channel: &[u8]) -> usize {
        self.subscribers(channel)
    }

    fn names(&self) -> Vec<Vec<u8>> {
        self.names()
    }

    fn patterns(&self) -> usize {
        self.patterns()
    }
}

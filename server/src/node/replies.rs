//! Delivery of replies to the HTTP threads.
//!
//! Each HTTP thread has a runtime of its own, and waking a task in another runtime takes a system
//! call. So all replies for one runtime that become durable together are sent in one message. The
//! runtime then passes them to the waiting requests.

use meridian_core::node::{Reply, Waited};
use meridian_core::strong::StrongAnswer;
use meridian_redis::job::Run;
use tokio::sync::{mpsc, oneshot};

/// The sender for the reply of one request.
#[derive(Debug)]
pub struct PendingReply<T = Reply> {
    /// Number of the [`ReplyQueue`] that the request's runtime serves.
    queue: usize,
    sender: oneshot::Sender<T>,
}

impl<T> PendingReply<T> {
    /// Creates the sender and the receiver of a reply that goes through a queue.
    pub fn at(queue: usize) -> (Self, oneshot::Receiver<T>) {
        let (sender, reply) = oneshot::channel();
        (PendingReply { queue, sender }, reply)
    }

    /// True if the request waits no more.
    pub fn is_abandoned(&self) -> bool {
        self.sender.is_closed()
    }

    /// Passes the reply to its request from this thread.
    pub fn send(self, reply: T) {
        // The client may have disconnected. Its write is applied nevertheless.
        let _gone = self.sender.send(reply);
    }
}

/// Replies of one kind, each with its request.
pub type Answered<T> = Vec<(PendingReply<T>, T)>;

/// Replies of all kinds.
#[derive(Default)]
pub struct Replies {
    /// Replies about merging keys.
    pub merging: Answered<Reply>,
    /// Answers to strong calls.
    pub strong: Answered<StrongAnswer>,
    /// Ends of waits for other holders.
    pub waited: Answered<Waited>,
    /// Redis jobs after a step.
    pub jobs: Answered<Box<Run>>,
}

impl Replies {
    /// Adds other replies.
    pub fn append(&mut self, Replies { merging, strong, waited, jobs }: Replies) {
        self.merging.extend(merging);
        self.strong.extend(strong);
        self.waited.extend(waited);
        self.jobs.extend(jobs);
    }
}

/// The sending side of all reply queues.
pub struct ReplyRouter(Vec<mpsc::UnboundedSender<Replies>>);

/// The receiving side of one reply queue. The runtime whose requests use the queue must serve it.
pub struct ReplyQueue {
    number: usize,
    replies: mpsc::UnboundedReceiver<Replies>,
}

impl ReplyRouter {
    /// Creates `count` queues.
    pub fn new(count: usize) -> (ReplyRouter, Vec<ReplyQueue>) {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..count).map(|_| mpsc::unbounded_channel()).unzip();
        let queues = receivers.into_iter().enumerate();
        (ReplyRouter(senders), queues.map(|(number, replies)| ReplyQueue { number, replies }).collect())
    }

    /// Sends replies to their queues. The queues are unbounded, but the number of requests under
    /// way is limited.
    pub fn release(&self, Replies { merging, strong, waited, jobs }: Replies) {
        let mut sorted: Vec<Replies> = self.0.iter().map(|_| Replies::default()).collect();
        merging.into_iter().for_each(|reply| sorted[reply.0.queue].merging.push(reply));
        strong.into_iter().for_each(|reply| sorted[reply.0.queue].strong.push(reply));
        waited.into_iter().for_each(|reply| sorted[reply.0.queue].waited.push(reply));
        jobs.into_iter().for_each(|reply| sorted[reply.0.queue].jobs.push(reply));
        for (queue, replies) in self.0.iter().zip(sorted) {
            if replies.merging.len() + replies.strong.len() + replies.waited.len() + replies.jobs.len() > 0 {
                // If the runtime has ended, no request waits any more.
                let _ended = queue.send(replies);
            }
        }
    }
}

impl ReplyQueue {
    /// Returns the number of the queue, for [`PendingReply::at`].
    pub fn number(&self) -> usize {
        self.number
    }

    /// Passes replies to their requests until the [`ReplyRouter`] is dropped.
    pub async fn serve(mut self) {
        while let Some(replies) = self.replies.recv().await {
            deliver(replies.merging);
            deliver(replies.strong);
            deliver(replies.waited);
            deliver(replies.jobs);
        }
    }
}

fn deliver<T>(replies: Answered<T>) {
    replies.into_iter().for_each(|(pending, reply)| pending.send(reply));
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_core::types::Refusal;

    #[tokio::test]
    async fn a_queue_gets_all_its_replies_at_once_and_delivers_them() {
        let (router, mut queues) = ReplyRouter::new(2);
        let replies =
            [Refusal::Quarantined, Refusal::OriginsFull, Refusal::ContextRequired].map(Reply::Refused);
        let (pending, receivers): (Vec<_>, Vec<_>) = [1, 0, 1].map(PendingReply::at).into_iter().unzip();
        router.release(Replies {
            merging: pending.into_iter().zip(replies.clone()).collect(),
            ..Replies::default()
        });
        for (queue, expected) in queues.iter_mut().zip([1, 2]) {
            let replies = queue.replies.try_recv().expect("each queue has replies");
            assert_eq!(replies.merging.len(), expected);
            assert!(queue.replies.try_recv().is_err(), "they came at once");
            router.0[queue.number()].send(replies).expect("the queue is open");
        }
        for queue in queues {
            tokio::spawn(queue.serve());
        }
        for (reply, expected) in receivers.into_iter().zip(replies) {
            assert_eq!(reply.await, Ok(expected));
        }
    }

    #[tokio::test]
    async fn a_request_gets_an_error_when_no_reply_can_come() {
        let (router, queues) = ReplyRouter::new(1);
        let (pending, reply) = PendingReply::at(0);
        drop(queues);
        router.release(Replies {
            merging: vec![(pending, Reply::Refused(Refusal::Quarantined))],
            ..Replies::default()
        });
        assert!(reply.await.is_err(), "the runtime has ended");
        let (pending, reply) = PendingReply::<Reply>::at(0);
        drop(pending);
        assert!(reply.await.is_err(), "the driver has ended");
    }
}

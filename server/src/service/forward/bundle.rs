//! Bundles: the short Redis jobs that the clients of a thread have for a home at the same moment
//! share a stream, which costs more than a job does.
//!
//! No job waits for another one. Each is answered when it ends, and long answers take turns:
//!
//! ```text
//! piece = position of the job (1 byte) · length of the rest of the answer (4) · its first 16 KiB
//! ```
//!
//! A later answer cannot overtake what the stream has taken. So the caller confirms each long piece
//! with a byte, and while jobs are running, few such pieces are under way.

use super::frames::PeerCall;
use super::remote::{ANSWER_TIME_MAX, Attempt, call_frame, decode_frame};
use crate::peers::quic::frame::reserve_rest;
use crate::service::error::ServiceError;
use crate::service::reply::{JobReply, Served};
use crate::service::request::CallOptions;
use crate::service::state::Service;
use crate::service::waiting_jobs::AnswerSender;
use bytes::Bytes;
use meridian_core::base::id::NodeId;
use std::collections::VecDeque;
use std::future::ready;
use std::{io, mem};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Maximum bytes of a job in a bundle. A longer one has a stream of its own.
pub(in crate::service) const JOB_BYTES_MAX: usize = 4 << 10;
/// Maximum number of jobs in a bundle. Further ones begin another.
pub(super) const JOBS_MAX: usize = 64;
/// Maximum bytes of an answer in one piece.
const PIECE_BYTES_MAX: usize = 16 << 10;
/// Maximum bytes of a piece that is not confirmed.
const SHORT_PIECE_BYTES_MAX: usize = 1 << 10;
/// Number of unconfirmed long pieces at which further ones wait, until all jobs have ended.
const UNCONFIRMED_MAX: usize = 2;
/// Bytes of pieces from which they are written.
const WRITE_BYTES: usize = 64 << 10;

impl Service {
    /// Sends an encoded job to its home, and waits for the answer as long as they are connected.
    pub(in crate::service) async fn ask_in_bundle(
        &self,
        home: NodeId,
        job: Vec<u8>,
    ) -> Result<JobReply, ServiceError> {
        let (sender, answer) = oneshot::channel();
        let is_first = self.waiting_jobs.of(home, |jobs| {
            jobs.push((job, sender));
            jobs.len() % JOBS_MAX == 1
        });
        if is_first {
            // The task runs after those of the other clients that have sent something.
            tokio::spawn(self.clone().send_bundle(home));
        }
        let unanswered = || ServiceError::unanswered(false);
        let frame = answer.await.map_err(|_| unanswered())??;
        decode_frame::<Served<JobReply>>(frame).await.ok_or_else(unanswered)?.result
    }

    async fn send_bundle(self, home: NodeId) {
        let (jobs, senders) =
            self.waiting_jobs.of(home, |jobs| jobs.drain(..jobs.len().min(JOBS_MAX)).unzip());
        let frame = call_frame(&CallOptions::default(), &PeerCall::Bundle(jobs));
        let opened = Attempt::at_home(&self, home).exchange::<()>(&frame).await;
        match opened.and_then(|(served, stream)| served.result.map(|()| stream)) {
            Ok(stream) => {
                let received =
                    timeout(ANSWER_TIME_MAX + self.limits.transfer_time_max, receive(stream, senders));
                if let Err(error) = received.await.unwrap_or_else(|late| Err(late.into())) {
                    tracing::debug!(%error, "the home has not answered all jobs of a bundle");
                }
            }
            // A client may have gone.
            Err(error) => senders.into_iter().for_each(|sender| drop(sender.send(Err(error.clone())))),
        }
    }
}

/// Reads the answers of a bundle, and passes each on when it is whole.
async fn receive(stream: impl AsyncRead + AsyncWrite + Unpin, senders: Vec<AnswerSender>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut missing = senders.len();
    let mut answers: Vec<_> = senders.into_iter().map(|sender| Some((sender, Vec::new()))).collect();
    while missing > 0 {
        let position = stream.read_u8().await?;
        let Some(place @ Some(_)) = answers.get_mut(usize::from(position)) else {
            return Err(io::Error::other("a piece of no open answer"));
        };
        let rest = stream.read_u32().await? as usize;
        let length = rest.min(PIECE_BYTES_MAX);
        if let Some((_, frame)) = place {
            reserve_rest(frame, rest);
            let begin = frame.len();
            frame.resize(begin + length, 0);
            stream.read_exact(&mut frame[begin..]).await?;
        }
        if length > SHORT_PIECE_BYTES_MAX {
            // A home that has sent everything reads no more.
            let _unneeded = stream.write_u8(1).await;
        }
        if let Some((sender, frame)) = place.take_if(|_| length == rest) {
            // The client may have gone.
            drop(sender.send(Ok(frame)));
            missing -= 1;
        }
    }
    // Without its end, the sender would see the stream as cancelled.
    stream.read(&mut [0]).await.map(drop)
}

/// Writes answers with their positions as they come. `opening` goes before the first one.
pub(super) async fn send(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    mut opening: Vec<u8>,
    mut answers: mpsc::UnboundedReceiver<(u8, Bytes)>,
) -> io::Result<()> {
    let (mut long, mut unconfirmed, mut has_all) = (VecDeque::new(), 0, false);
    while !has_all || !long.is_empty() {
        let may_send = |unconfirmed, has_all| has_all || unconfirmed < UNCONFIRMED_MAX;
        let mut arrived = Vec::new();
        tokio::select! {
            biased;
            count = answers.recv_many(&mut arrived, JOBS_MAX), if !has_all => has_all = count == 0,
            () = ready(()), if !long.is_empty() && may_send(unconfirmed, has_all) => {}
            confirmed = stream.read_u8(), if unconfirmed > 0 => unconfirmed = confirmed.map(|_| unconfirmed - 1)?,
        }
        let mut out = mem::take(&mut opening);
        for (position, mut frame) in arrived {
            if frame.len() > SHORT_PIECE_BYTES_MAX {
                long.push_back((position, frame));
            } else {
                put_piece(&mut out, position, &mut frame);
            }
        }
        while out.len() < WRITE_BYTES
            && may_send(unconfirmed, has_all)
            && let Some((position, mut frame)) = long.pop_front()
        {
            unconfirmed += usize::from(put_piece(&mut out, position, &mut frame) > SHORT_PIECE_BYTES_MAX);
            long.extend((!frame.is_empty()).then_some((position, frame)));
        }
        stream.write_all(&out).await?;
    }
    Ok(())
}

/// Moves the next piece of an answer to `out`, and returns its length.
fn put_piece(out: &mut Vec<u8>, position: u8, frame: &mut Bytes) -> usize {
    out.push(position);
    out.extend(u32::try_from(frame.len()).expect("the budget limits an answer").to_be_bytes());
    let piece = frame.split_to(frame.len().min(PIECE_BYTES_MAX));
    out.extend_from_slice(&piece);
    piece.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{duplex, join, sink};
    use tokio::task::yield_now;

    #[tokio::test]
    async fn a_long_answer_and_a_slow_job_hold_up_no_other_and_a_broken_stream_ends_the_rest() {
        // Like QUIC's, this stream takes all of a long answer at once.
        let ((mut there, here), (answered, answers)) = (duplex(4 << 20), mpsc::unbounded_channel());
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
        let [mut long, never, short] = receivers.try_into().unwrap();
        let value: Bytes = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
        answered.send((0, value.clone())).unwrap();
        let sent = tokio::spawn(async move { send(&mut there, Vec::new(), answers).await });
        for _ in 0..100 {
            yield_now().await;
        }
        answered.send((2, "short".into())).unwrap();
        let received = tokio::spawn(receive(here, senders));
        assert_eq!(short.await.unwrap().unwrap(), b"short");
        assert!(long.try_recv().is_err());
        let long = long.await.unwrap().unwrap();
        assert!(long == value && long.capacity() == value.len(), "the buffer has not been doubled");
        drop(answered);
        assert!(sent.await.unwrap().is_ok() && received.await.unwrap().is_err() && never.await.is_err());
    }

    #[tokio::test]
    async fn a_piece_for_an_unknown_or_answered_job_is_an_error() {
        for pieces in [&[2, 0, 0, 0, 0][..], &[0; 10]] {
            let error = receive(join(pieces, sink()), vec![oneshot::channel().0, oneshot::channel().0])
                .await
                .unwrap_err();
            assert_eq!(error.to_string(), "a piece of no open answer");
        }
    }
}

//! A limit on the bytes of all bodies that are in memory at the same time.

use bytes::Bytes;
use meridian_api::error::{Code, Problem};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Length from which an answer's body is counted. Each connection has at most one answer, so
/// shorter ones are bounded by the limit of connections.
pub(crate) const COUNTED_BYTES_MIN: usize = 16 << 10;

/// The bytes that the bodies of requests and answers may take at the same time. A request beyond it
/// is refused.
#[derive(Clone)]
pub(crate) struct Budget {
    bytes: Arc<Semaphore>,
    bytes_max: usize,
}

/// A part of the budget that is taken until this is dropped.
#[derive(Default)]
pub(crate) struct Share(Option<OwnedSemaphorePermit>);

impl Budget {
    /// Creates a budget of `bytes_max` bytes.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Budget { bytes: Arc::new(Semaphore::new(bytes_max)), bytes_max }
    }

    /// Returns the number of bytes that are taken.
    pub(crate) fn taken(&self) -> usize {
        self.bytes_max - self.bytes.available_permits()
    }

    /// Adds `bytes` to a share.
    ///
    /// # Errors
    /// 503 if the budget is used up.
    pub(crate) fn take(&self, share: &mut Share, bytes: usize) -> Result<(), Box<Problem>> {
        let permits = u32::try_from(bytes).ok();
        let taken = permits.and_then(|permits| self.bytes.clone().try_acquire_many_owned(permits).ok());
        let taken = taken.ok_or_else(|| {
            let detail =
                "the request bodies and answers in memory reach their limit: try again, or use another node";
            Problem::new(Code::Overloaded, detail)
        })?;
        match &mut share.0 {
            Some(held) => held.merge(taken),
            held => *held = Some(taken),
        }
        Ok(())
    }

    /// Counts the body of an answer until it has been sent.
    ///
    /// # Errors
    /// 503 if the budget is used up.
    pub(crate) fn count(&self, body: Vec<u8>) -> Result<Bytes, Box<Problem>> {
        Ok(self.take_for_answer(body.len())?.hold(body.into()))
    }

    /// Takes a share for the body of an answer.
    ///
    /// # Errors
    /// 503 if the budget is used up.
    pub(crate) fn take_for_answer(&self, bytes: usize) -> Result<Share, Box<Problem>> {
        let mut share = Share::default();
        if bytes >= COUNTED_BYTES_MIN {
            self.take(&mut share, bytes)?;
        }
        Ok(share)
    }
}

impl Share {
    /// Ties the share to the body that it was taken for.
    pub(crate) fn hold(self, body: Bytes) -> Bytes {
        if self.0.is_none() { body } else { Bytes::from_owner(Counted { body, _share: self }) }
    }
}

struct Counted {
    body: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

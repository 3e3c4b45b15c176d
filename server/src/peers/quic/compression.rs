//! Compression of a stream between regions: one Zstandard frame that never ends.
//!
//! Each write is flushed, and may refer to the 64 KiB before it. So small values that are alike
//! shrink although each one is sent at once.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};
use zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd_safe::{CCtx, CParameter, DCtx, DParameter, InBuffer, OutBuffer};

/// Logarithm of the bytes that a stream may refer back to. A larger window ends the connection.
const WINDOW_LOG: u32 = 16;
/// The fastest level that also codes the bytes between matches.
const LEVEL: i32 = 1;
/// Bytes that are read from the stream at a time.
const INPUT_BYTES: usize = 16 << 10;

/// The sending end.
pub(in crate::peers) struct Compressor(CCtx<'static>);

/// The receiving end. It produces only as many bytes as are read from it.
pub(in crate::peers) struct Decompressor<R> {
    stream: R,
    context: DCtx<'static>,
    /// Compressed bytes, of which those in `taken..filled` are not decompressed yet.
    input: Box<[u8]>,
    taken: usize,
    filled: usize,
    /// False if the context has nothing to give before it gets more input.
    may_have_output: bool,
}

impl Compressor {
    pub(in crate::peers) fn new() -> io::Result<Compressor> {
        let mut context = CCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?;
        context.set_parameter(CParameter::CompressionLevel(LEVEL)).map_err(error)?;
        context.set_parameter(CParameter::WindowLog(WINDOW_LOG)).map_err(error)?;
        Ok(Compressor(context))
    }

    /// Returns the next bytes of the stream, from which the receiver gets all of `bytes`.
    pub(in crate::peers) fn compress(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut out = Vec::with_capacity(zstd_safe::compress_bound(bytes.len()));
        let mut input = InBuffer::around(bytes);
        loop {
            let filled = out.len();
            let mut output = OutBuffer::around_pos(&mut out, filled);
            match self.0.compress_stream2(&mut output, &mut input, ZSTD_EndDirective::ZSTD_e_flush) {
                Ok(0) => return Ok(out),
                Ok(left) => out.reserve(left),
                Err(code) => return Err(error(code)),
            }
        }
    }
}

impl<R> Decompressor<R> {
    pub(in crate::peers) fn new(stream: R) -> io::Result<Decompressor<R>> {
        let mut context = DCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?;
        context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG)).map_err(error)?;
        let input = vec![0; INPUT_BYTES].into();
        Ok(Decompressor { stream, context, input, taken: 0, filled: 0, may_have_output: false })
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Decompressor<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while out.remaining() > 0 {
            if this.taken == this.filled && !this.may_have_output {
                let mut read = ReadBuf::new(&mut this.input);
                ready!(Pin::new(&mut this.stream).poll_read(task, &mut read))?;
                (this.taken, this.filled) = (0, read.filled().len());
                if this.filled == 0 {
                    break;
                }
            }
            let mut input = InBuffer::around(&this.input[this.taken..this.filled]);
            let mut output = OutBuffer::around(out.initialize_unfilled());
            this.context.decompress_stream(&mut output, &mut input).map_err(error)?;
            let produced = output.pos();
            this.taken += input.pos();
            out.advance(produced);
            this.may_have_output = produced > 0;
            if produced > 0 {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

fn error(code: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("Zstandard error {}", code.wrapping_neg()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    fn noise(seed: u64, length: usize) -> Vec<u8> {
        (0..length as u64)
            .map(|at| xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_be_bytes(), seed) as u8)
            .collect()
    }

    #[tokio::test]
    async fn each_write_can_be_read_before_the_next_one_whatever_its_size() {
        let (mut near, far) = tokio::io::duplex(1_000);
        let (mut compressor, mut decompressor) =
            (Compressor::new().unwrap(), Decompressor::new(far).unwrap());
        for length in [1, 4, 999, 65_535, 65_536, 65_537, 300_000].repeat(3) {
            for bytes in [noise(length as u64, length), vec![7; length]] {
                let compressed = compressor.compress(&bytes).unwrap();
                assert!(compressed.len() <= length + 30, "{length} bytes became {}", compressed.len());
                let mut read = vec![0; length];
                tokio::try_join!(near.write_all(&compressed), decompressor.read_exact(&mut read)).unwrap();
                assert_eq!(read, bytes);
            }
        }
        drop(near);
        assert_eq!(decompressor.read(&mut [0]).await.unwrap(), 0);
    }

    #[test]
    fn a_write_refers_to_earlier_ones() {
        let mut compressor = Compressor::new().unwrap();
        assert!(compressor.compress(&noise(1, 500)).unwrap().len() > 500);
        assert!(compressor.compress(&noise(1, 500)).unwrap().len() < 50);
    }

    #[tokio::test]
    async fn other_bytes_and_a_larger_window_are_refused() {
        let mut wide = Compressor::new().unwrap();
        wide.0.set_parameter(CParameter::WindowLog(WINDOW_LOG + 1)).unwrap();
        for bytes in [noise(1, 100), wide.compress(b"ada").unwrap()] {
            let refused = Decompressor::new(&bytes[..]).unwrap().read(&mut [0; 3]).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
        }
    }
}

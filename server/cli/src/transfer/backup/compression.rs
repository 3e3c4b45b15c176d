//! The files of a compressed backup. Each is one Zstandard frame, which `zstd -d` reads too.

use std::io;
use zstd_safe::zstd_sys::ZSTD_EndDirective::{self, ZSTD_e_continue, ZSTD_e_end};
use zstd_safe::{CCtx, DCtx, InBuffer, OutBuffer};

/// Maximum bytes that are unpacked at once, however well a file is compressed.
const PIECE_BYTES: usize = 1 << 20;

/// The state of writing a file.
#[derive(Default)]
pub(super) struct Packer(CCtx<'static>);

/// The state of reading a file.
#[derive(Default)]
pub(super) struct Unpacker(DCtx<'static>);

impl Packer {
    /// Takes the next bytes, and returns those of the file that are ready.
    pub(super) fn pack(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.run(bytes, ZSTD_e_continue)
    }

    /// Returns the rest of the file.
    pub(super) fn finish(mut self) -> io::Result<Vec<u8>> {
        self.run(&[], ZSTD_e_end)
    }

    fn run(&mut self, bytes: &[u8], end: ZSTD_EndDirective) -> io::Result<Vec<u8>> {
        let (mut input, mut packed) = (InBuffer::around(bytes), Vec::new());
        loop {
            packed.reserve(CCtx::out_size());
            let filled = packed.len();
            let left =
                self.0.compress_stream2(&mut OutBuffer::around_pos(&mut packed, filled), &mut input, end);
            let left = left.map_err(|code| io::Error::other(describe(code)))?;
            if input.pos() == bytes.len() && (left == 0 || end == ZSTD_e_continue) {
                return Ok(packed);
            }
        }
    }
}

impl Unpacker {
    /// Consumes bytes from the front of `packed`. Returns the next piece; `None` if it needs more.
    pub(super) fn next_piece(&mut self, packed: &mut &[u8]) -> Result<Option<Vec<u8>>, String> {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        loop {
            let mut input = InBuffer::around(packed);
            self.0.decompress_stream(&mut OutBuffer::around(&mut piece), &mut input).map_err(describe)?;
            *packed = &packed[input.pos()..];
            if !piece.is_empty() || packed.is_empty() {
                return Ok(Some(piece).filter(|piece| !piece.is_empty()));
            }
        }
    }
}

fn describe(code: usize) -> String {
    format!("Zstandard error {}", code.wrapping_neg())
}

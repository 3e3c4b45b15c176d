//! A decoder as tests and fuzzers drive it.

/// A decoder, and the properties that it must have for any input.
#[derive(Clone, Copy)]
pub struct Decoder {
    /// Name on the fuzzer's command line.
    pub name: &'static str,
    /// Decodes bytes, and panics if a property does not hold. Returns true if the bytes are valid.
    pub check: fn(&[u8]) -> bool,
    /// Returns valid encodings of every kind of value.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Maximum memory that a check allocates for each byte of input.
    pub memory_per_byte: u64,
}

/// Returns texts as seeds.
pub(crate) fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

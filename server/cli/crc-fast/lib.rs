//! A replacement for the crate `crc-fast`, which links the tables of 50 checksums into the binary.
//!
//! `object_store` needs one of them, for uploads with `AWS_CHECKSUM_ALGORITHM=crc64nvme`. The
//! section `[patch]` of the workspace gives it this crate.

/// The polynomial of CRC-64/NVME, with its bits reversed.
const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;

/// The remainder of each byte.
const REMAINDERS: [u64; 256] = {
    let mut remainders = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut remainder = byte as u64;
        let mut bit = 0;
        while bit < 8 {
            remainder = (remainder >> 1) ^ ((remainder & 1) * POLYNOMIAL);
            bit += 1;
        }
        remainders[byte] = remainder;
        byte += 1;
    }
    remainders
};

/// A kind of checksum.
#[derive(Clone, Copy, Debug)]
pub enum CrcAlgorithm {
    /// CRC-64/NVME.
    Crc64Nvme,
}

/// The checksum of the bytes so far.
#[derive(Debug)]
pub struct Digest(u64);

impl Digest {
    /// Creates the checksum of no bytes.
    pub fn new(CrcAlgorithm::Crc64Nvme: CrcAlgorithm) -> Digest {
        Digest(u64::MAX)
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 >> 8) ^ REMAINDERS[usize::from(self.0 as u8 ^ byte)];
        }
    }

    /// Returns the checksum.
    pub fn finalize(&self) -> u64 {
        !self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_has_the_published_check_value() {
        let mut digest = Digest::new(CrcAlgorithm::Crc64Nvme);
        digest.update(b"1234");
        digest.update(b"56789");
        assert_eq!(digest.finalize(), 0xae8b_1486_0a79_9888);
    }
}

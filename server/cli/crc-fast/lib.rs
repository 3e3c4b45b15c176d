//! The interface of `crc-fast` on the crate `crc`. The former links the tables of 50 checksums.
//!
//! `object_store` needs one of them, for uploads with `AWS_CHECKSUM_ALGORITHM=crc64nvme`. The
//! section `[patch]` of the workspace gives it this crate.

static NVME: crc::Crc<u64> = crc::Crc::<u64>::new(&crc::CRC_64_NVME);

/// A kind of checksum.
#[derive(Clone, Copy, Debug)]
pub enum CrcAlgorithm {
    /// CRC-64/NVME.
    Crc64Nvme,
}

/// The checksum of the bytes so far.
pub struct Digest(crc::Digest<'static, u64>);

impl Digest {
    /// Creates the checksum of no bytes.
    pub fn new(CrcAlgorithm::Crc64Nvme: CrcAlgorithm) -> Digest {
        Digest(NVME.digest())
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the checksum.
    pub fn finalize(&self) -> u64 {
        self.0.clone().finalize()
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

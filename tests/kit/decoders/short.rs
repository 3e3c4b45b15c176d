//! A short fuzzing run of one target, always with the same mutations.

use super::Target;
use super::mutation::mutate;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Maximum number of inputs to mutate. Accepted mutations are added to the seeds.
const POOL_MAX: usize = 500;

/// Runs a target on its seeds, on the inputs in `found`, and on mutations. `measure` calls its
/// argument and returns the peak memory in bytes.
///
/// # Panics
/// If a check panics, a seed is refused, or too much memory is used. The message contains the input
/// in hexadecimal.
pub fn short_run(
    target: &Target,
    found: &[Vec<u8>],
    mutations: u64,
    measure: &dyn Fn(&mut dyn FnMut()) -> u64,
) {
    let read = |bytes: &[u8]| {
        let mut accepted = false;
        let run = || measure(&mut || accepted = (target.check)(bytes));
        let memory = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| fail(target, bytes, "it panics"));
        if memory > target.memory_max(bytes.len()) {
            fail(target, bytes, &format!("it uses {memory} bytes of memory"));
        }
        accepted
    };
    let mut pool = (target.seeds)();
    assert!(!pool.is_empty(), "{} has no seeds", target.name);
    for seed in &pool {
        // The first call initializes statics, which are not measured.
        (target.check)(seed);
        if !read(seed) {
            fail(target, seed, "a seed is refused");
        }
    }
    for bytes in found {
        read(bytes);
    }
    let mut random = ChaCha8Rng::seed_from_u64(0);
    for _ in 0..mutations {
        let mut bytes = pool[random.random_range(0..pool.len())].clone();
        mutate(&mut bytes, &pool, &mut random);
        if read(&bytes) && pool.len() < POOL_MAX {
            pool.push(bytes);
        }
    }
}

fn fail(target: &Target, bytes: &[u8], what: &str) -> ! {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    panic!("{}, with an input of {} bytes: {what}\n{digits}", target.name, bytes.len());
}

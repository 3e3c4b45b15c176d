//! Expiry times of keys, in cluster time, and the generations that tell the lives of a key apart.
//! [`crate::causal::lives`] has the rules.

use core::ops::Range;

/// Distance from the agreed time beyond which a clock or a stored time is wrong, in milliseconds.
/// No delay of a report explains it.
pub(crate) const WRONG_MS: u64 = 60_000;

/// Cluster time in milliseconds since 1970: the time on which a majority of the data nodes' clocks
/// agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterTime(pub u64);

/// One life of a key. Its number is about the cluster time at which the life began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

impl Generation {
    /// The generation of everything that was written in format 8 or earlier.
    pub const FIRST: Generation = Generation(0);
    /// The bound above all generations.
    pub const END: Generation = Generation(1 << 48);
    /// All generations.
    pub const ALL: Range<Generation> = Generation::FIRST..Generation::END;
}

/// Maximum time to live of a key, in milliseconds. Over HTTP a longer one is 400. Redis commands
/// cut it to this time.
pub const TTL_MS_MAX: u64 = 100 * 365 * 24 * 60 * 60 * 1_000;

/// The time to live of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ttl(u64);

/// The expiry time that a write gives to its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lifetime {
    /// A PUT and a write that creates the key give it the default of the bucket. Any other write
    /// leaves the expiry time as it is.
    #[default]
    Usual,
    /// The key expires after this time.
    Ttl(Ttl),
    /// The key does not expire.
    Unlimited,
    /// A key that exists keeps its expiry time, also after a PUT. A key that the write creates gets
    /// this time to live, or else the default of the bucket.
    Keep(Option<Ttl>),
}

impl Ttl {
    /// Returns a time to live of this many milliseconds; `None` if it is 0 or longer than
    /// [`TTL_MS_MAX`].
    pub fn from_ms(ms: u64) -> Option<Ttl> {
        (1..=TTL_MS_MAX).contains(&ms).then_some(Ttl(ms))
    }

    /// Returns the milliseconds.
    pub fn ms(self) -> u64 {
        self.0
    }
}

impl ClusterTime {
    /// The expiry time of a sibling whose time a later write has taken. It has always passed.
    pub const TAKEN: ClusterTime = ClusterTime(0);

    /// Returns an earlier time.
    pub(crate) fn before(self, ms: u64) -> ClusterTime {
        ClusterTime(self.0.saturating_sub(ms))
    }

    /// Returns the time at which a key expires that was written now.
    pub(crate) fn after(self, ttl: Ttl) -> ClusterTime {
        ClusterTime(self.0.saturating_add(ttl.0))
    }

    /// Returns the milliseconds until this time; 0 if it has passed.
    pub(crate) fn ms_from(self, now: ClusterTime) -> u64 {
        self.0.saturating_sub(now.0)
    }
}

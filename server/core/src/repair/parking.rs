//! Parking: deltas that arrived before deltas which they depend on.
//!
//! Parking only saves a second transfer, because a delta that is not parked is pulled again. So
//! nothing is lost when the parking is full and refuses a delta.

use crate::base::id::{Dot, OriginId};
use crate::causal::delta::Delta;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use smallvec::SmallVec;

/// Deltas that are applied together. Most are alone.
pub type DeltaUnit = SmallVec<Arc<Delta>, 1>;

/// Maximum size of the deltas parked for one shard, in bytes of memory. A further delta is not
/// parked, and is pulled later.
pub const PARKED_BYTES_MAX: usize = 4 << 20;

/// The parked deltas of one shard.
#[derive(Clone, Debug, Default)]
pub struct Parking {
    deltas: BTreeMap<Dot, (DeltaUnit, usize)>,
    bytes: usize,
}

impl Parking {
    /// Parks a unit, unless all parked deltas would then take more than `bytes_max`.
    pub fn park(&mut self, unit: DeltaUnit, bytes_max: usize) {
        let (first, size) = (unit[0].dot, unit.iter().map(|delta| delta.footprint()).sum::<usize>());
        if self.deltas.contains_key(&first) || self.bytes + size > bytes_max {
            return;
        }
        self.bytes += size;
        self.deltas.insert(first, (unit, size));
    }

    /// Returns the first parked delta of each origin, ascending by origin.
    pub fn fronts(&self) -> impl Iterator<Item = &Arc<Delta>> {
        core::iter::successors(self.deltas.iter().next(), |(dot, _)| {
            let next_origin = Dot::new(OriginId(dot.origin.0.checked_add(1)?), 0);
            self.deltas.range(next_origin..).next()
        })
        .map(|(_, (unit, _))| &unit[0])
    }

    /// Removes the unit that begins with a delta, and returns it.
    pub fn take(&mut self, dot: Dot) -> Option<DeltaUnit> {
        let (unit, size) = self.deltas.remove(&dot)?;
        self.bytes -= size;
        Some(unit)
    }

    /// Returns the approximate size of the parked deltas, in bytes of memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hlc::Hlc;
    use crate::base::name::{Bucket, Key};
    use crate::base::path::Path;
    use crate::causal::delta::{Change, Effect};
    use crate::causal::version_vector::VersionVector;

    fn delta(origin: u64, seq: u64) -> DeltaUnit {
        let change = Change {
            bucket: Bucket::new("b").unwrap(),
            key: Key::new(b"k").unwrap(),
            effects: alloc::vec![(Path::default(), Effect::Clear { seen: None })],
            generation: Default::default(),
        };
        let dot = Dot::new(OriginId(origin), seq);
        [Arc::new(Delta::new(dot, VersionVector::default(), Hlc(0), alloc::vec![change]))].into()
    }

    #[test]
    fn what_does_not_fit_is_turned_away_and_what_is_there_stays() {
        let mut parking = Parking::default();
        let size = delta(1, 1)[0].footprint();
        for seq in [2, 3, 4, 3] {
            parking.park(delta(1, seq), 2 * size);
        }
        assert_eq!(parking.bytes(), 2 * size, "what is there already takes no room");
        assert_eq!(parking.take(Dot::new(OriginId(1), 4)), None, "it was full");
        assert_eq!(parking.take(Dot::new(OriginId(1), 2)), Some(delta(1, 2)));
        parking.park(delta(1, 4), 2 * size);
        assert_eq!(parking.take(Dot::new(OriginId(1), 4)), Some(delta(1, 4)));
    }

    #[test]
    fn the_fronts_are_the_first_of_each_origin() {
        let mut parking = Parking::default();
        for (origin, seq) in [(u64::MAX, 7), (0, 3), (5, 2), (5, 1), (0, 9)] {
            parking.park(delta(origin, seq), usize::MAX);
        }
        let fronts: alloc::vec::Vec<(u64, u64)> =
            parking.fronts().map(|delta| (delta.dot.origin.0, delta.dot.seq)).collect();
        assert_eq!(fronts, [(0, 3), (5, 1), (u64::MAX, 7)]);
    }
}

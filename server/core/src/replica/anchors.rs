//! The anchors of a replica, which take the place of old origins in version vectors.

use super::Replica;
use crate::base::id::Dot;
use crate::base::idempotency::ReceiptChange;
use crate::causal::context::Context;
use crate::causal::delta::Delta;
use crate::causal::version_vector::{Anchor, AnchorRecord, Anchors, VersionVector};
use crate::store::rows;
use crate::store::storage::Batch;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Replica {
    /// Returns the anchors among the applied deltas.
    pub(crate) fn anchors(&self) -> &Anchors {
        &self.anchors
    }

    /// Returns the anchor that a delta becomes, if it does: the first delta of an origin, when its
    /// author listed many. This depends on the delta alone, so all replicas agree.
    pub(super) fn anchor_of(&self, delta: &Delta) -> Option<AnchorRecord> {
        let Delta { dot: Dot { origin, seq }, ref deps, hlc: made, .. } = *delta;
        let is_anchor = seq == 1 && !deps.is_empty() && deps.len().is_multiple_of(self.config.origins_listed);
        // Other replicas have applied a migrated delta before there were anchors.
        let is_anchor = is_anchor && delta.receipts != Some(ReceiptChange::MIGRATED);
        is_anchor.then(|| AnchorRecord { origin, made, past: deps.clone() })
    }

    /// Looks up the anchor of a client's context. Returns false if the client has read from a node
    /// that has received more than this one.
    pub fn look_up_context(&self, context: &mut Context) -> bool {
        context.seen.look_up(&self.anchors)
    }

    /// Looks up the anchor of a decoded delta, which must be [`super::Gate::Ready`] or applied.
    pub fn look_up(&self, delta: &mut Delta) {
        self.anchors.look_up(&mut delta.deps);
    }

    /// Adds the anchors that the source of a repair has applied. They are known before they are
    /// applied, which does no harm. Returns false if one of them names an anchor that is missing.
    pub(crate) fn learn_anchors(&mut self, batch: &mut Batch, anchors: Vec<AnchorRecord>) -> bool {
        anchors.iter().for_each(|anchor| rows::put_anchor(batch, self.shard, anchor));
        let are_known = self.anchors.add(anchors);
        if are_known {
            batch.keep();
        } else {
            batch.roll_back();
        }
        are_known
    }

    /// Lets the version vector name an anchor in place of old origins. The log then begins after
    /// the anchor: all holders must have applied it.
    pub(crate) fn rest_on(&mut self, batch: &mut Batch, anchor: &Arc<Anchor>) {
        let anchored = VersionVector::before(anchor);
        for last in anchored.later_than(&self.low) {
            self.garbage.insert(last.origin);
        }
        self.low.join(&anchored);
        self.low.rest_on(anchor);
        self.vector.rest_on(anchor);
        self.frontier.forget(anchor.past());
        for last in self.vector.listed() {
            self.note_log_range(batch, last.origin);
        }
        rows::put_anchored(batch, self.shard, anchor.dot().origin);
        batch.keep();
    }
}

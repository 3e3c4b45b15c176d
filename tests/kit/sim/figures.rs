//! The statistics and the failures of runs.

use super::damage::Cause;
use super::expiring::Judged;
use super::plan::{Options, SECOND};
use super::strong::StrongFigures;
use crate::MODELLED_TYPES;
use std::any::Any;
use std::fmt;

/// Statistics of one or more runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Number of runs.
    pub runs: u64,
    /// Simulated time with faults, summed over the runs, in microseconds.
    pub simulated_us: u64,
    /// Requests that reached a node.
    pub requests: u64,
    /// Acknowledged writes in clusters with several data nodes.
    pub acknowledged: u64,
    /// Requests with an unknown outcome.
    pub open: u64,
    /// Requests that were repeated after a timeout.
    pub repeats: u64,
    /// Listed pages.
    pub pages: u64,
    /// Reads with the level `quorum`.
    pub level_reads: u64,
    /// Those of them that were stale at a node that had missed the removal of several holders.
    pub level_reads_excused: u64,
    /// Reads with the level `region_quorum` in a region with several holders.
    pub region_reads: u64,
    /// Reads that had to include what a session had seen.
    pub session_reads: u64,
    /// Reads at the end of a bootstrap that had to show acknowledged writes.
    pub first_reads: u64,
    /// Peers whose state a node had to have when it became ready.
    pub readied: u64,
    /// Increments that a node had applied before, under the same idempotency key.
    pub retries: u64,
    /// Changes that watchers were told.
    pub watched: u64,
    /// Increments of a shard after which a chain of backups was compared with a replica.
    pub increments: u64,
    /// Verdicts of "healthy" that were checked before the faults ended.
    pub healthy: u64,
    /// Judgements of keys that expire, for each of [`MODELLED_TYPES`].
    pub judged: [Judged; MODELLED_TYPES.len()],
    /// Requests for strong keys.
    pub strong: StrongFigures,
    /// Strong stores: the first of each cluster, and one for each recovery.
    pub stores: u64,
    /// Those of them that stem from a damaged replica.
    pub stores_excused: u64,
    /// Reads of Redis keys whose result depended on concurrent writes.
    pub redis_merges: u64,
    /// Reads of Redis keys.
    pub redis_reads: u64,
    /// Those of them at a node that had a part of a command.
    pub redis_reads_excused: u64,
    /// Checks that a delivered message had not overtaken its write.
    pub redis_messages: u64,
    /// Values in the caches of Redis clients that were compared with their keys.
    pub redis_cached: u64,
    /// Flushes of a database in a shard.
    pub redis_flushes: u64,
    /// Reads of a Redis key that had to keep a time to live against a concurrent write.
    pub redis_times: u64,
    /// Requests to a queue database that a majority has confirmed.
    pub queue_answers: u64,
    /// Those of them that needed the majority of a region.
    pub queue_answers_in_region: u64,
    /// Answers that came from another home than the one before.
    pub queue_homes: u64,
    /// Answers that have waited for a round.
    pub queue_answers_in_rounds: u64,
    /// Answers after the end of their era, which are not judged.
    pub queue_answers_excused: u64,
    /// Grants of the lock in the queue database.
    pub queue_locks: u64,
    /// Those of them after a clock had jumped.
    pub queue_locks_excused: u64,
    /// Lost disks and logs, and removals, in runs with a queue database.
    pub queue_losses: u64,
    /// Those of them that came before the last one was made up for, and so ended an era.
    pub queue_losses_excused: u64,
    /// Reads of the queue database at `quorum`.
    pub queue_reads: u64,
    /// Rounds whose script took seconds.
    pub queue_long_rounds: u64,
    /// Times at which a home would have run a lost push again.
    pub queue_repeats: u64,
    /// Batches with rows of a placement.
    pub placed_batches: u64,
    /// Batches of nodes outside of it.
    pub outside_batches: u64,
    /// Nodes that came back in another region.
    pub region_changes: u64,
    /// Clusters that met with different regions for it.
    pub disputes: u64,
    /// Decrements of bounded counters.
    pub sales: u64,
    /// Bounded counters.
    pub stocks: u64,
    /// Those of them that met an exception of their promise.
    pub stocks_excused: u64,
    /// Edits of JSON documents.
    pub document_edits: u64,
    /// Writes to carts.
    pub cart_edits: u64,
    /// Carts that do not expire.
    pub carts: u64,
    /// Those of them that may lack edits, because one was made before the version switch.
    pub carts_excused: u64,
    /// Answered writes with a pin.
    pub pinned_writes: u64,
    /// Those of them that were destroyed with the last disk that had them.
    pub pinned_excused: u64,
    /// Attempts with a pin that were answered from a receipt.
    pub pinned_repeats: u64,
    /// Refusals after which a client took another pin.
    pub pins_changed: u64,
    /// Hashes and sets whose stored counts were compared with their rows.
    pub counted: u64,
    /// Nodes that were restarted to allow the version switch.
    pub upgrades: u64,
    /// Disks that got a floor of idempotency keys in the future.
    pub floors_harmed: u64,
    /// Those acknowledged writes that were lost without a violation, for each [`Cause`] in order.
    pub excused: [u64; Cause::COUNT],
    /// Disks that were replaced by an empty disk, an old image or a copy.
    pub replaced: u64,
    /// Crashes and failed starts because of a full disk.
    pub full: u64,
    /// Writes that were refused because a disk was nearly full.
    pub refused: u64,
    /// Messages sent.
    pub messages: u64,
    /// Messages lost.
    pub dropped: u64,
    /// Injected faults, without those that affect single messages.
    pub faults: u64,
    /// Installed repairs.
    pub repairs: u64,
    /// Replicas that found a damaged row.
    pub quarantines: u64,
    /// Disks that were replaced at the end because no peer could repair a damaged replica.
    pub unrepairable: u64,
    /// Deltas that were truncated from logs.
    pub cut: u64,
    /// Turns in which a node deleted a copy because other nodes hold the shard.
    pub moved: u64,
    /// Maximum time until the nodes converged after the last fault, in microseconds, with ordinary
    /// limits.
    pub agreed_us_max: u64,
    /// The same with tiny limits.
    pub agreed_tiny_us_max: u64,
    /// Maximum share of the allowed time that convergence took, in percent.
    pub convergence_percent_max: u64,
    /// A hash of all turns and listings, in order.
    pub trace: u64,
}

/// A run with a violation.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// Simulated time of the violation, in microseconds.
    pub at_us: u64,
    /// A description of the violation.
    pub what: String,
    /// The options of the run.
    pub options: Options,
}

impl Figures {
    /// Adds the statistics of another run.
    pub fn add(&mut self, other: Figures) {
        self.runs += other.runs;
        self.simulated_us += other.simulated_us;
        self.requests += other.requests;
        self.open += other.open;
        self.acknowledged += other.acknowledged;
        self.redis_reads += other.redis_reads;
        self.redis_reads_excused += other.redis_reads_excused;
        self.queue_locks += other.queue_locks;
        self.queue_locks_excused += other.queue_locks_excused;
        self.queue_losses += other.queue_losses;
        self.queue_losses_excused += other.queue_losses_excused;
        self.stores += other.stores;
        self.stores_excused += other.stores_excused;
        self.repeats += other.repeats;
        self.pages += other.pages;
        self.level_reads += other.level_reads;
        self.level_reads_excused += other.level_reads_excused;
        self.region_reads += other.region_reads;
        self.session_reads += other.session_reads;
        self.first_reads += other.first_reads;
        self.readied += other.readied;
        self.retries += other.retries;
        self.watched += other.watched;
        self.increments += other.increments;
        self.healthy += other.healthy;
        self.judged.iter_mut().zip(other.judged).for_each(|(sum, more)| sum.add(more));
        self.strong.add(other.strong);
        self.redis_merges += other.redis_merges;
        self.redis_messages += other.redis_messages;
        self.redis_cached += other.redis_cached;
        self.redis_flushes += other.redis_flushes;
        self.redis_times += other.redis_times;
        self.queue_answers += other.queue_answers;
        self.queue_answers_in_region += other.queue_answers_in_region;
        self.queue_homes += other.queue_homes;
        self.queue_answers_in_rounds += other.queue_answers_in_rounds;
        self.queue_answers_excused += other.queue_answers_excused;
        self.queue_reads += other.queue_reads;
        self.queue_long_rounds += other.queue_long_rounds;
        self.queue_repeats += other.queue_repeats;
        self.placed_batches += other.placed_batches;
        self.outside_batches += other.outside_batches;
        self.region_changes += other.region_changes;
        self.disputes += other.disputes;
        self.sales += other.sales;
        self.stocks += other.stocks;
        self.stocks_excused += other.stocks_excused;
        self.document_edits += other.document_edits;
        self.cart_edits += other.cart_edits;
        self.carts += other.carts;
        self.carts_excused += other.carts_excused;
        self.pinned_writes += other.pinned_writes;
        self.pinned_excused += other.pinned_excused;
        self.pinned_repeats += other.pinned_repeats;
        self.pins_changed += other.pins_changed;
        self.counted += other.counted;
        self.upgrades += other.upgrades;
        self.floors_harmed += other.floors_harmed;
        self.excused.iter_mut().zip(other.excused).for_each(|(sum, more)| *sum += more);
        self.replaced += other.replaced;
        self.full += other.full;
        self.refused += other.refused;
        self.messages += other.messages;
        self.dropped += other.dropped;
        self.faults += other.faults;
        self.repairs += other.repairs;
        self.quarantines += other.quarantines;
        self.unrepairable += other.unrepairable;
        self.cut += other.cut;
        self.moved += other.moved;
        self.agreed_us_max = self.agreed_us_max.max(other.agreed_us_max);
        self.agreed_tiny_us_max = self.agreed_tiny_us_max.max(other.agreed_tiny_us_max);
        self.convergence_percent_max = self.convergence_percent_max.max(other.convergence_percent_max);
        self.trace ^= other.trace;
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |us: u64| us as f64 / SECOND as f64;
        let Figures {
            runs,
            requests,
            open,
            repeats,
            pages,
            level_reads,
            session_reads,
            retries,
            watched,
            messages,
            dropped,
            faults,
            replaced,
            full,
            refused,
            ..
        } = self;
        let Figures {
            repairs, quarantines, unrepairable, cut, moved, agreed_us_max, agreed_tiny_us_max, ..
        } = self;
        let hours = seconds(self.simulated_us) / 3600.0;
        write!(
            f,
            "{runs} runs, {hours:.2} cluster-hours: {requests} requests, {open} with unknown outcome, "
        )?;
        write!(f, "{repeats} repeated, {pages} pages, {level_reads} reads with a level, ")?;
        write!(f, "{} in a region, ", self.region_reads)?;
        write!(f, "{session_reads} in a session, {retries} retries, ")?;
        write!(
            f,
            "{watched} watched changes, {} increments, {} times healthy; ",
            self.increments, self.healthy
        )?;
        write!(f, "{} reads after a bootstrap, {} peers caught up with, ", self.first_reads, self.readied)?;
        let mut judged = Judged::default();
        self.judged.iter().for_each(|of_type| judged.add(*of_type));
        write!(
            f,
            "{judged}; {} nodes upgraded, {} floors in the future; ",
            self.upgrades, self.floors_harmed
        )?;
        write!(f, "strong keys: {}; ", self.strong)?;
        write!(f, "Redis: {} merged reads, {} messages; ", self.redis_merges, self.redis_messages)?;
        write!(f, "{} cached values, ", self.redis_cached)?;
        write!(
            f,
            "{} flushes, {} kept times, {} counts; ",
            self.redis_flushes, self.redis_times, self.counted
        )?;
        write!(
            f,
            "queue database: {} answers, {} in rounds, {} in a region, {} homes, {} reads at quorum, {} long rounds, {} repeats; ",
            self.queue_answers,
            self.queue_answers_in_rounds,
            self.queue_answers_in_region,
            self.queue_homes,
            self.queue_reads,
            self.queue_long_rounds,
            self.queue_repeats
        )?;
        write!(f, "shop: {} sales, {} counters, ", self.sales, self.stocks)?;
        write!(f, "{} edits of documents, ", self.document_edits)?;
        write!(f, "{} of {} carts; ", self.cart_edits, self.carts)?;
        write!(f, "pins: {} writes, ", self.pinned_writes)?;
        write!(f, "{} repeats, {} changed; ", self.pinned_repeats, self.pins_changed)?;
        write!(f, "placement: {} batches inside, {} outside, ", self.placed_batches, self.outside_batches)?;
        write!(f, "{} changed regions, {} disputes; ", self.region_changes, self.disputes)?;
        write!(f, "{messages} messages, {dropped} lost; {faults} faults, {replaced} disks replaced; ")?;
        write!(f, "{full} crashes by full disks, {refused} writes refused by nearly full disks; ")?;
        write!(
            f,
            "{repairs} repairs, {quarantines} quarantines, {unrepairable} disks replaced at the end, "
        )?;
        write!(f, "{cut} deltas truncated, {moved} turns that deleted moved copies; ")?;
        let ordinary = seconds(*agreed_us_max);
        let tiny = seconds(*agreed_tiny_us_max);
        write!(f, "converged within {ordinary:.2} s, with tiny limits {tiny:.2} s, ")?;
        write!(f, "{} % of the allowed time", self.convergence_percent_max)?;
        self.excused_shares().try_for_each(|share| write!(f, "\n{share}"))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { seed, at_us, what, options } = self;
        writeln!(f, "seed {seed}, after {:.3} s: {what}", *at_us as f64 / SECOND as f64)?;
        write!(
            f,
            "replay: cargo run --release -p meridian-tests --bin meridian-sim -- replay --seed {seed}"
        )?;
        let default = Options::default();
        if options.hours != default.hours {
            write!(f, " --hours {}", options.hours)?;
        }
        if options.nodes_max != default.nodes_max {
            write!(f, " --nodes-max {}", options.nodes_max)?;
        }
        let flags = [
            ("strong", options.strong),
            ("redis", options.redis),
            ("placements", options.placements),
            ("shop", options.shop),
            ("pins", options.pins),
            ("queues", options.queues),
            ("storm", options.storm),
            ("erase", options.erase),
            ("only-history", options.only_history),
        ];
        flags.iter().filter(|(_, is_set)| *is_set).try_for_each(|(name, _)| write!(f, " --{name}"))?;
        options.without.iter().try_for_each(|kind| write!(f, " --without {kind}"))?;
        options.bug.iter().try_for_each(|bug| write!(f, " --bug {bug}"))
    }
}

/// Returns the message of a panic.
pub(super) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_string());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

//! The layout of the rows on disk.
//!
//! ```text
//! space  key                                                value
//! Head   shard(2) bucket 00 key                             head cell, or an empty placeholder
//! Cell   shard(2) bucket 00 key* 00 01 origin(8) birth(8)   slot
//! Cell   shard(2) bucket 00 key* 00 02 member               member cell
//! Cell   shard(2) bucket 00 key* 00 03 path                 head cell of a field
//! Cell   shard(2) bucket 00 key* 00 04 path origin birth    slot of a field
//! Cell   shard(2) bucket 00 key* 00 05 path member          member cell of a field
//! Cell   shard(2) bucket 00 key* 00 06 request(20)          increment that several nodes took
//! Cell   shard(2) bucket 00 key* 00 07 path request(20)     the same, of a field
//! Cell   shard(2) bucket 00 key* 00 0B to 3F …              03, 04 or 07 + 8 × kind of the path
//! Cell   shard(2) 00 time(8) name(8)                        receipts of a request
//! Log    FF epoch(4) shard(2) origin(8) seq(8)              delta
//! Log    shard(2) origin(8) seq(8)                          delta from before format 11
//! Meta   00                                                 position of a migration under way
//! Meta   01                                                 format, number of shards
//! Meta   02 number(4)                                       origin(8)
//! Meta   03 shard(2) origin(8)                              range of the origin's log
//! Meta   04                                                 number of applied deltas
//! Meta   05 shard(2)                                        state while out of service
//! Meta   06 shard(2)                                        Merkle tree, with its version vector
//! Meta   07 shard(2) origin(8) seq(8) number(4)             range tombstone
//! Meta   08                                                 cluster map, and votes of this node
//! Meta   09 shard(2) time(8) bucket 00 key                  nothing: the key expires then or later
//! Meta   0A                                                 age from which idempotency keys are refused
//! Meta   0B shard(2) origin(8)                              anchor, with the version vector of its author
//! Meta   0C shard(2)                                        origin(8) of the anchor in use
//! Meta   0D shard(2) space(1) row                           nothing: the row may be a leftover
//! Meta   0E shard(2)                                        nothing: old spent slots are indexed
//! Meta   10                                                 version of the node: format, and rule for keys
//! Meta   11                                                 round that this voter has accepted
//! Meta   12                                                 header of the copy of the strong store
//! Meta   13 area(4) row                                     row of a copy of it (`strong/rows.rs`)
//! Meta   14 shard(2) 00                                     part of the shard that is counted
//! Meta   14 shard(2) 01 bucket 00                           number of keys of a database
//! Meta   14 shard(2) 02 bucket 00 key* 00                   counts of members and fields
//! Meta   14 shard(2) 03 bucket 00 key* 00 life(8) rest      nothing: a row of that generation
//! Meta   14 shard(2) 04 bucket 00 key* 00 kind(1) name      trees that have an element
//! Meta   14 shard(2) 05 bucket 00 key* 00 page(8)           page of an order tree
//! Meta   15 shard(2) deltas(8) number(4)                    wipe
//! Meta   16                                                 nodes that have come and are no members
//! Meta   17                                                 shards in which rights may be spent
//! Meta   18                                                 region, and the opened placements
//! Meta   19 shard(2)                                        vote on the rounds of queue databases
//! Meta   1A                                                 epoch in which the log is written
//! Meta   1B shard(2) origin(8) seq(8) epoch(4)              nothing: a segment of the log begins
//! Meta   1C                                                 last confirmed cluster time
//! Stage  shard(2) 01 space(1) row                           fetched row, in canonical form
//! Stage  shard(2) 02 origin(8) seq(8)                       delta retained during a rebuild
//! Stage  shard(2) 03 row                                    slot as it was before a rebuild
//! ```
//!
//! Numbers in keys are big-endian, so that rows sort by number. `key*` is the escaped key (`00` →
//! `00 FF`), so that the rows of one key are one range without rows of other keys. A path is the
//! escaped name of each field and a `00`, followed by `02` if another field follows and by `01` at
//! the end. So all rows of one kind below a field are one range.
//!
//! A key may have content but no head, after a DELETE with a concurrent add or increment. The row
//! of its head is then an empty cell, a placeholder, so that listings find the key.
//!
//! The version vector of a shard is not stored. It is the end of each origin's log. A log range
//! (`Meta 03`) has a sequence that the log had reached, where the search for the end begins on
//! opening, and the last truncated sequence. The number of applied deltas (`Meta 04`) is written in
//! every turn; on opening it reveals that a part of the data is older than the rest. Log rows
//! before the beginning of the log are garbage, and are deleted in the background.
//!
//! Every value ends with a checksum of four bytes over key and value. A flipped bit, or a value
//! that belongs to another key, is detected when the row is read.
//!
//! Rows refer to an origin by a node-local number ([`Origins`]), which is shorter than its eight
//! bytes. Hashes and messages always use the eight bytes.
//!
//! # Shards and kinds
//!
//! The shard of a key is the low bits of `xxh3_64` of `bucket 00 key`, or of its hash tag alone. A
//! cluster that began with format 4 hashes no tags, and of a queue database only the bucket is
//! hashed. The number of the system shard is the number of shards. A key of `NAME@xy` lies in shard
//! 32,769 + 32 × (36 × x + y) + that hash mod 32: x counts the letters from 0, and y is a digit in
//! base 36.
//!
//! ```text
//! kind      rows                    path
//! 0B 0C 0F  member of a sorted set  the member
//! 13        item of a list          its id: steps of a number(8) and a tag(16) from its delta
//! 1B        entry of a stream       its id(16), or empty for the state of the stream
//! 23        part of a HyperLogLog   its number(1)
//! 2B        record of a group       see `value/group_record.rs`
//! 34        slot of rights          id of the node(16)
//! 3B 3C 3F  place of a document     an empty name, and then for each step: the name of a member;
//!                                   FF id for a push; FE id index(4) for an item of a run;
//!                                   FD id index(4) for the id by which a moved item sorts
//! ```
//!
//! Heads have their own space, so that a listing reads nothing else. The Merkle tree does not cover
//! placeholders. The slot with origin 0 says by how much the other slots count too much.
//!
//! # Values
//!
//! Integers are LEB128, and signed ones zigzag. A time is in milliseconds since 1970, and takes 6
//! bytes, as does a generation. Generation 0 is not written. The time 0 means that a later write
//! has removed the sibling's time.
//!
//! ```text
//! cell        version (high half: 1 or 2) and count (low half; 15: the count follows), then for
//!             each sibling: number of the origin, sequence, payload
//! head        type(1; 0 for only a time; +128 if an expiry time follows, +64 if a generation
//!             does), then of a register: time(8) value; of a multi: value; of a flag: 1 byte;
//!             of a maximum or minimum: its number
//! value       content type (1 for six common ones, or 1 + length + text), length, bytes
//! member      its generation, in a cell of version 2
//! slot        base and last, each a sequence and a total. With a generation: 80 00 before them
//!             and the generation after them. In units of 10⁻¹⁷: 80 00 twice, and the generation
//! score       a register with the number as text; then " highest" or " lowest" if it keeps that,
//!             or " again" if it changes nothing; then a line end and the rest of a long member
//! entry       a register like "5:level,4:warn,". The state of the stream has the last id, the
//!             highest deleted id and the number of removed entries, as text
//! sketch      a register with place(1) value(1) for each of 128 registers that is not 0
//! place       a register with JSON: {} for an object, the array of its items for a push, and
//!             nothing for a removal inside an array
//! page        is inner(1); for each item score(8) and name, or a prefix of these with the number
//!             of the child and of its members
//! receipt     hash of the request(4), and its increments as in a delta
//! double      amount, and the slot and sequence of each attempt
//! tombstone   bucket, key, path; fields or members(1); the removed dots as a version vector and
//!             single dots; the range of generations, unless it has all
//! wipe        bucket; the key, unless it is of the whole bucket; the removed dots; slots are
//!             reset or dropped(1); the first generation that stays; for a trim the type(1), and
//!             the first and last id that stay, or the names of the members that stay
//! counts      number of rows; the last wipe of the bucket that is accounted for; has entries in
//!             14 03 (1); for each generation: is indexed(1), a bit for each count that is not
//!             0, and those counts; the next page number; for each tree: type(1), root, range
//!             of generations, number of members
//! delta       as on the wire (`causal/delta/encoding.rs`)
//! ```
//!
//! The checksum is the low four bytes of `xxh3_64` of the value, seeded with a hash of the space
//! and the key. It does not protect against an attacker who can write to the disk.
//!
//! `Meta 09` is due when the oldest generation of its key ends, or earlier: extending a time to
//! live writes no row. When it is due, the node lists the key for a purge, or moves the row.
//!
//! # Sizes
//!
//! These are the bytes beyond bucket, key and value, before compression, while sequences, origin
//! numbers and lengths are below 128. Each further seven bits take one more byte.
//!
//! ```text
//! row                           key  value     write                    its delta
//! register                        3     24     add a member                43
//! head of a counter or set        3     14     increment                   45
//! set member                      5     13     replace a register          55
//! slot with one-byte totals      21     16     delete a register           44
//! field that is a register        7     24     each further origin         9 or more
//! each further field of a path    2
//! placeholder                     3      5
//! log row, beside its delta      23      4
//! ```

#[cfg(feature = "fuzzing")]
pub mod reencode;
mod anchors;
mod buckets;
mod cells;
mod coordinator;
mod counts;
mod expiries;
mod fields;
mod former_slots;
mod head_rows;
mod keys;
mod leftovers;
mod log;
mod narrowed;
mod range_tombstones;
mod order;
mod origins;
mod parts;
mod receipts;
mod repair;
mod residence;
mod sealed;
mod segments;
mod settled;
mod strangers;
mod time;
mod tally;
mod version;
mod votes;
mod wipes;

pub(crate) use anchors::{delete_anchored, get_anchors, put_anchor, put_anchored};
pub(crate) use buckets::scan_heads;
pub use buckets::{buckets, next_bucket};
pub use cells::VisitContent;
pub use keys::{KeyRef, element_owner, split_slot};
pub use origins::Origins;
pub(crate) use origins::scan_origins_unchecked;

pub(crate) use coordinator::{get_coordinator, get_round, put_coordinator, put_round};
pub(crate) use counts::{
    CountedRow, get_counts, get_coverage, get_key_count, put_counts, put_coverage, put_key_count,
    rows_of_field, wrong_counts,
};
pub(crate) use expiries::{
    ExpiryRow, add_expiry, first_expiry, replace_expiry, scan_expiries, scan_expiries_after,
};
pub(crate) use former_slots::{FormerSlot, get_former_slot, keep_former_slot};
pub(crate) use keys::{META_STRONG, META_STRONG_HEADER};
pub(crate) use keys::{counter_of, double_of, heads, location, owner, receipt_key, slot_of};
pub(crate) use leftovers::{Leftover, first_leftovers, index_old_slots, is_indexed};
pub use log::is_empty;
pub(crate) use narrowed::Narrowed;
pub(crate) use order::{get_page, get_placed, put_page, put_placed};
pub(crate) use range_tombstones::{
    RangeTombstoneRow, delete_range_tombstone, put_range_tombstone, range_tombstones,
};
pub use receipts::put_floor;
pub(crate) use receipts::{doubles, first_receipts, get_double, get_floor, get_receipts};
pub(crate) use sealed::{CHECKSUM_BYTES, is_whole, open_row, seal};
pub use segments::{LogEpoch, oldest_epoch};
pub(crate) use segments::{
    Segment, epoch_of, get_open_epoch, put_open_epoch, scan_segments, scan_segments_of_origin,
};
pub(crate) use strangers::{Strangers, get_strangers, put_strangers};
pub(crate) use tally::{Reweighed, Tally};
pub(crate) use time::{get_time, put_time};
pub(crate) use version::{get_version, put_version};
pub(crate) use votes::{get_vote, put_vote};
pub(crate) use wipes::{WipeRow, delete_wipe, put_wipe, wipes};

pub(crate) use cells::{
    CellWriter, OldCell, RowContent, canonical, get_content, get_member, get_slot, last_member,
    scan_canonical, scan_members, scan_members_from, scan_shard, slots, written,
};
pub(crate) use fields::{FieldName, FieldRow, next_field, scan_field_slots, scan_fields, scan_fields_from};
pub(crate) use head_rows::{HeadRow, get_head, get_stored_head, head_has_value, head_row};
pub(crate) use log::{
    LogEntry, LogRange, damaged_delta, delete_log_range, first_delta, get_applied, get_delta, get_delta_in,
    get_format, has_delta, missing_delta, put_applied, put_delta, put_format, put_log_range, scan_deltas,
    scan_deltas_from, scan_log, scan_log_ranges, scan_logs, scan_stamps, shard_of,
};
pub(crate) use parts::{Parts, any_beside, counted_parts, has_slots, look_at_parts, more_parts, parts};
pub(crate) use repair::{
    KeptTree, Remove, ScanLimit, StagedRow, StoredStatus, delete_retained, delete_staged, delete_status,
    delete_tree, first_staged, get_retained, get_status, get_tree, is_staged, log_first, put_retained,
    put_staged, put_status, put_tree, rows_first, rows_of_shard, scan_retained, staged_shards,
};
pub(crate) use residence::{get_residence, put_residence};
pub(crate) use settled::{get_settled, put_settled};

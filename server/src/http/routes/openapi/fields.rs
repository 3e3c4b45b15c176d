//! The parameters of requests and the headers of answers. The routes refer to them by name. Where a
//! name has several meanings, a dot and a word follow it.

use super::shapes::{named, words};
use serde_json::{Map, Value, json};

/// A name, a schema and a description.
type FieldRow = (&'static str, Value, &'static str);

/// Returns the parameters by name.
pub(super) fn parameters() -> Map<String, Value> {
    let places = [
        ("path", in_path()),
        ("query", of_keys()),
        ("query", of_ranges()),
        ("query", of_cluster()),
        ("header", in_head()),
    ];
    let mut all = Map::new();
    for (place, rows) in places {
        for (id, schema, description) in rows {
            let name = id.split('.').next();
            let mut parameter =
                json!({"name": name, "in": place, "schema": schema, "description": description});
            if place == "path" || matches!(id, "key64" | "above" | "order" | "every") {
                parameter["required"] = true.into();
            }
            all.insert(id.into(), parameter);
        }
    }
    let examples = [
        ("bucket", "users"),
        ("key", "42"),
        ("key64", "NDI"),
        ("part", "policies"),
        ("name.token", "shop"),
        ("name.member", "n1"),
        ("name.placement", "eu"),
    ];
    for (id, example) in examples {
        all[id]["example"] = example.into();
    }
    all["above"]["example"] = 21.into();
    all["every"]["example"] = "1h".into();
    all
}

/// Returns the headers of answers by name.
pub(super) fn headers() -> Map<String, Value> {
    let rows = [
        (
            "ETag",
            matching("^\"[0-9a-f]+\"$"),
            "The version of a `register` or `multi`, or the revision of a strong key.",
        ),
        (
            "Meridian-Consistency",
            matching("^(local|strong|(region_quorum|quorum|all); acks=[0-9]+)$"),
            "The level that was reached.",
        ),
        (
            "Meridian-Context",
            matching("^[A-Za-z0-9_-]+$"),
            "The writes of this merging key that the client has now seen.",
        ),
        (
            "Meridian-Duplicate",
            words(&["true"]),
            "The write was applied before, under the same `Idempotency-Key`.",
        ),
        ("Meridian-Expires-In", count(0), "Milliseconds until the key expires."),
        ("Meridian-Hidden", matching("^[a-z]+(, [a-z]+)*$"), "The other types of a field."),
        (
            "Meridian-Pin",
            matching("^[A-Za-z0-9_-]{32}$"),
            "The pin for the next write that cannot be merged.",
        ),
        ("Meridian-Revision", named("Revision"), "The revision of all strong keys."),
        ("Meridian-Served-By", matching("^[^;]+;"), "`node;region` of the node that answered."),
        ("Meridian-Session", text(), "Everything that the client has seen and written."),
        ("Meridian-Siblings", count(2), "The number of values of a `multi` that has several."),
        (
            "Meridian-Staleness",
            matching("^([0-9]+|unknown)$"),
            "The maximum age of the answer, in milliseconds.",
        ),
        ("Meridian-Type", named("KeyType"), "The type of the key or field."),
        ("Preference-Applied", preference(), "The preference that the answer follows."),
        ("Retry-After", count(1), "Seconds to wait before the next attempt."),
        ("WWW-Authenticate", matching("^Bearer "), "The challenge."),
    ];
    let header = |(name, schema, description): FieldRow| {
        let mut header = json!({"schema": schema, "description": description});
        if matches!(name, "Retry-After" | "WWW-Authenticate") {
            header["required"] = true.into();
        }
        (name.into(), header)
    };
    rows.into_iter().map(header).collect()
}

fn in_path() -> Vec<FieldRow> {
    vec![
        ("bucket", named("Bucket"), "The bucket."),
        ("key", named("Name"), "The key. It may contain `/`. With a segment `.` or `..`, use `key64`."),
        ("id", named("Lease"), "The lease."),
        (
            "part",
            matching("^(tokens|policies(-[a-z][a-z0-9])?|strong|shard-[0-9]{3,5})$"),
            "The name of the part.",
        ),
        ("name.token", matching("^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"), "The name of the token."),
        (
            "name.member",
            json!({"type": "string", "minLength": 1}),
            "The name of the node. A removal takes several, with commas.",
        ),
        ("name.placement", matching("^[a-z][a-z0-9]$"), "The name of the placement."),
    ]
}

fn of_keys() -> Vec<FieldRow> {
    vec![
        ("key64", named("Base64Url"), "The key, which may be any bytes."),
        ("type", named("KeyType"), "The type of a new key, or the one to use of a key that has several."),
        (
            "consistency",
            words(&["local", "region_quorum", "quorum", "all"]),
            "The level: `local` by default. Strong keys meet each.",
        ),
        ("consistency.local", words(&["local"]), "Requests for several merging keys have only this level."),
        (
            "timeout",
            named("Time"),
            "The time to reach the level or a majority: `1s` by default, at most `60s`.",
        ),
        (
            "max_staleness",
            named("Time"),
            "The maximum age of the answer. Of merging keys, only single reads take it.",
        ),
        ("stale", flag(), "Reads strong keys from a node's own replica, without a majority."),
        ("path", named("Pointer"), "Reads one field of a map, or a part of a `json`."),
        ("contains", named("MemberName"), "Asks whether a set has this member."),
        ("member_prefix", text(), "Reads a page of the members or fields that begin with this."),
        ("member", named("MemberName"), "Reads the score and the rank of this member of a sorted set."),
        (
            "order.sorted",
            words(&["asc", "desc", "member"]),
            "The order of a sorted set, list or stream. `member` goes through a sorted set by name.",
        ),
        ("min", named("Score"), "Reads a page of a sorted set from this score on."),
        ("max", named("Score"), "Reads a page of a sorted set up to this score."),
        ("offset", count(0), "Skips this many members, items or entries, unless there is a cursor."),
        ("after.element", named("ElementId"), "Reads a page of a list or stream after this id."),
        ("groups", flag(), "Reads a page of the consumer groups of a `stream` instead of its entries."),
        ("registers", flag(), "Reads the registers of a `distinct` instead of its estimate."),
        ("skip_large", flag(), "Skips a field that is too large for a page, and names it in `skipped`."),
        ("overwrite", flag(), "Replaces all values that the node has, whatever the context."),
        ("ttl", named("Time"), "The time to live of a merging key: `1ms` to `36500d`."),
        ("initial_ttl", named("Time"), "A time to live that is set only if the write creates the key."),
        ("lease", named("Lease"), "Binds a strong key, or the item of a `take`, to a lease."),
        (
            "wait",
            named("Time"),
            "Holds a `pop`, a `take`, a PUT with a condition, or a read of a stream until it succeeds: at most `60s`.",
        ),
    ]
}

fn of_ranges() -> Vec<FieldRow> {
    let filled = json!({"type": "string", "minLength": 1});
    vec![
        ("prefix", text(), "Only keys that begin with this."),
        ("prefix64", named("Base64Url"), "In place of `prefix`, for any bytes."),
        ("key64.only", named("Base64Url"), "In place of `prefix`, this key alone."),
        ("start", text(), "Only keys from this one on."),
        ("start64", named("Base64Url"), "In place of `start`, for any bytes."),
        ("end", filled.clone(), "Only keys before this one."),
        ("end64", named("Base64Url"), "In place of `end`, for any bytes."),
        ("delimiter", filled, "Groups the keys that contain it after `prefix`."),
        ("reverse", flag(), "Lists from the last key to the first."),
        ("values", flag(), "Lists the values too."),
        ("limit", named("Limit"), "The maximum number of entries in a page: 100 by default."),
        ("limit.step", named("Limit"), "The maximum number of keys in a step: 1,000 by default."),
        ("cursor", text(), "The `next` of the previous answer."),
        ("all.keys", flag(), "Every key of the bucket, in place of a prefix."),
        (
            "since",
            text(),
            "`now` (the default), `start`, the `id` of a bookmark, or a revision of strong keys.",
        ),
        ("ticket", text(), "A ticket, in place of the header `Authorization`."),
    ]
}

fn of_cluster() -> Vec<FieldRow> {
    vec![
        ("dry_run", flag(), "Says what would happen, and changes nothing."),
        (
            "placement",
            matching("^[a-z][a-z0-9]$"),
            "The placement; without it, the shards outside of placements.",
        ),
        (
            "placement.backup",
            matching("^([a-z][a-z0-9]|none)$"),
            "A placement, or `none` for all other data. A cluster with placements needs it.",
        ),
        (
            "since.backup",
            matching("^p([.][0-9a-f]{1,16}){0,256}$"),
            "The `position` of an earlier answer, or `p` for none. The answer then begins with a line that has the next `position`, and `changes` if only the changed keys follow.",
        ),
        ("all.shards", flag(), "Lists all shards, and not only those that differ."),
        ("region.queues", matching("^[a-z0-9][a-z0-9-]{0,20}$"), "The region of the Redis primaries."),
        (
            "level.queues",
            json!({"type": "string", "enum": ["quorum", "region_quorum"]}),
            "The majority that a write needs.",
        ),
        (
            "databases.queues",
            matching("^(none|(1[0-5]|[0-9])(,(1[0-5]|[0-9]))*)$"),
            "The numbers that mean queue databases at the Redis port: N means 16 + N. The region stays as it is.",
        ),
        ("force.queues", flag(), "Gives up the writes that only a lost region has."),
        ("accept_loss", flag(), "Deletes the placements that only these nodes hold, with all their keys."),
        ("accept_strong_loss", flag(), "Accepts that writes of strong keys may be lost."),
        (
            "copies",
            matching("^([0-9]+|[^=,]+=[0-9]+(,[^=,]+=[0-9]+)*)$"),
            "Replicas of each shard: `2`, or `eu=3,us=2`.",
        ),
        ("weights", matching("^[^=,]+=[0-9]+(,[^=,]+=[0-9]+)*$"), "The weights of nodes, like `n1=2,n3=0`."),
        (
            "order",
            matching("^(region=)?[a-z0-9][a-z0-9-]{0,20}(,(region=)?[a-z0-9][a-z0-9-]{0,20}){0,4}$"),
            "Nodes and regions, like `n1,n2,region=us`; or `auto`.",
        ),
        ("above", named("Revision"), "The revision of the strong keys in the backup."),
        ("every", named("Time"), "The interval of the backups."),
        ("age", named("Time"), "The age of the newest backup, if there is one."),
        ("place", json!({"type": "string"}), "The folder of the backups, for the label of the metrics."),
        ("since_ms", count(0), "Leaves out the points up to this time, in milliseconds since 1970."),
        ("if_epoch", count(0), "The `epoch` of a plan. The commit fails if the cluster has changed since."),
    ]
}

fn in_head() -> Vec<FieldRow> {
    let idempotency =
        "Makes a write safe to repeat: a UUIDv7, or the Unix time in seconds, a colon and a name.";
    vec![
        (
            "Meridian-Context",
            text(),
            "The context of a read. The write removes only what that read has shown.",
        ),
        (
            "Meridian-Pin",
            matching("^(new|[A-Za-z0-9_-]{32})$"),
            "The pin of an earlier answer, or `new`. Only its node applies a write that cannot be merged. It needs an `Idempotency-Key`.",
        ),
        (
            "Meridian-Session",
            text(),
            "The newest session, or empty to begin one. The answer is not older than it.",
        ),
        ("Idempotency-Key", matching("^([0-9a-fA-F-]{36}|[0-9]+:[ -~]{1,200})$"), idempotency),
        (
            "If-Match",
            matching("^(\\*|\"[0-9]+\")$"),
            "The revision that a strong key must have, or `*` if it must exist.",
        ),
        ("If-None-Match.read", text(), "The `ETag` of a value that the client has."),
        ("If-None-Match.write", words(&["*"]), "The strong key must not exist."),
        ("Prefer", preference(), "Asks for the new value, or for no body."),
        ("Last-Event-ID", text(), "The `id` of a bookmark. It takes precedence over `since`."),
    ]
}

fn text() -> Value {
    json!({"type": "string"})
}

fn matching(pattern: &str) -> Value {
    json!({"type": "string", "pattern": pattern})
}

fn flag() -> Value {
    json!({"type": "boolean"})
}

fn count(minimum: u64) -> Value {
    json!({"type": "integer", "format": "int64", "minimum": minimum})
}

fn preference() -> Value {
    words(&["return=representation", "return=minimal"])
}

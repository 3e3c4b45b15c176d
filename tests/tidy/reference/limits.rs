//! Generates `docs/limits.md` from the constants that users can meet. The first sentence of a
//! constant's comment names the limit, and the others say what happens at it.

use crate::read;
use meridian_tests::manual::{cell, check_generated};

/// The sections. Each line has a file in `server`, and constants or fields with a default in it.
const LIMITS: &str = "
# The cluster
core/src/cluster/coordinator/member.rs MEMBERS_MAX
core/src/causal/version_vector.rs ORIGINS_MAX
core/src/cluster/coordinator/holders.rs PLACEMENTS_MAX
core/src/base/placement_name.rs PLACEMENT_SHARDS
core/src/cluster/coordinator/order.rs LEADERS_MAX
src/identity/names.rs LABEL_BYTES_MAX
core/src/node/cluster/cluster_time.rs AGREEMENT_MS
core/src/node/config.rs clock_skew_ms_max
src/disk/data_dir/error.rs DAMAGED_DBS_MAX
# Names and values
core/src/base/name.rs BUCKET_BYTES_MAX KEY_BYTES_MAX
src/config/parse.rs VALUE_BYTES_LIMIT
core/src/base/name.rs CONTENT_TYPE_BYTES_MAX MEMBER_BYTES_MAX
core/src/base/path.rs DEPTH_MAX PATH_BYTES_MAX
core/src/value/json.rs NESTING_MAX
core/src/types/document/edit.rs ARRAY_ROWS_MAX ARRAY_BYTES_MAX
core/src/types/register.rs SIBLINGS_MAX SIBLINGS_BYTES_MAX
core/src/base/expiry.rs TTL_MS_MAX
core/src/types/hidden.rs GENERATIONS_KEPT
src/http/routes/buckets.rs POLICY_BYTES_MAX
# Requests
core/src/replica/write.rs OPERATIONS_MAX
src/http/body.rs POST_BYTES_MAX
core/src/node/clients/batch.rs BATCH_BYTES_MAX
core/src/types/document/operation.rs FIELDS_MAX FIELDS_PER_OPERATION
core/src/types/document/draft.rs SEARCHED_BYTES_MAX
core/src/types/map/mod.rs PATHS_BYTES_MAX RESETS_MAX RESET_PATH_BYTES_MAX
core/src/types/elements.rs TRIMMED_MAX
core/src/store/range_tombstones.rs RANGE_TOMBSTONES_MAX HIDDEN_ROWS_MAX
core/src/types/ordered.rs SORTED_MAX
core/src/node/config.rs key_window_ms
src/http/guard.rs HEAD_BYTES_MAX
src/http/transport/http2.rs HEADERS_MAX STREAMS_MAX
src/http/body.rs DRAINED_BYTES_MAX
src/service/request.rs TIMEOUT_MAX
src/net/slots.rs WAIT_TIME_MAX
src/file_limit.rs OTHER_FILES
src/http/transport/admin.rs CONNECTIONS_MAX
src/node/handle.rs REQUESTS_MAX
core/src/node/clients/waits.rs WAITS_MAX
src/service/forward/remote.rs PATIENCE ANSWER_TIME_MAX
# Answers
core/src/replica/read.rs MEMBERS_READ_MAX MAP_BYTES_READ_MAX
src/service/batch.rs VALUES_BYTES_MAX
src/service/request.rs LIMIT_MAX
core/src/types/ordered.rs PAGE_BYTES_MAX
src/service/list.rs PAGE_BYTES_MAX
core/src/query/listing.rs STEPS_MAX BYTES_MAX
src/service/state.rs LISTINGS_MAX
src/service/census.rs BUCKET_WORK_MAX BUCKET_TIME_MAX
src/service/deletion.rs LEVEL_KEYS_MAX
core/src/types/set.rs COUNTED_MAX
src/service/state.rs WATCHERS_MAX
core/src/query/inspect/mod.rs SHOWN_MAX VALUE_SHOWN_BYTES_MAX
src/service/state.rs BACKUP_PARTS_MAX
src/service/backup/lines.rs STALL_TIME_MAX
cli/src/transfer/format.rs RECORD_BYTES_MAX
# Redis
redis/src/codec.rs REQUEST_BYTES_MAX
src/resp/requests.rs GREETING_BYTES_MAX
redis/src/codec.rs INLINE_BYTES_MAX
redis/src/call.rs ROWS_MAX
src/config/memory.rs UNIT_ROWS_MIN
redis/src/call.rs BYTES_MAX
redis/src/glob.rs PATTERN_BYTES_MAX
core/src/value/group_record.rs GROUP_NAME_BYTES_MAX
redis/src/commands/streams/deliveries.rs DELIVERED_MAX DELIVERED_BYTES_MAX
redis/src/lua/script.rs TEXT_BYTES_MAX SCRIPTS_MAX
redis/src/lua/limits.rs READER_TIME_MAX MEMORY_BYTES_MAX DEPTH_MAX
src/resp/link.rs UNSENT_BYTES_MAX STALL_TIME_MAX
src/node/channels/inbox.rs INBOX_BYTES_MAX
src/node/channels/topics.rs CHANNELS_BYTES_MAX PATTERNS_BYTES_MAX
src/resp/tracking.rs PREFIXES_MAX
src/resp/tracked.rs INVALIDATIONS_BYTES_MAX
src/net/pool.rs UNCOUNTED_BYTES
src/service/jobs/memory.rs WAIT_TIME_MAX
src/resp/holdings.rs PACE_BYTES PACE_TIME
# Strong keys
core/src/strong/request.rs RESERVE_VALUE_BYTES_MAX LEASE_TTL_MS
core/src/strong/limits.rs lease_keys_max
core/src/strong/store.rs LEASE_CHANGES_BYTES_MAX ANSWER_BYTES_MAX
core/src/strong/limits.rs waiting_max history_bytes_max answers_bytes_max
src/service/strong/watcher.rs LISTING_TIME_MAX
# Access tokens
src/auth/changes.rs TOKENS_MAX
src/auth/grant.rs NAME_BYTES_MAX BUCKETS_MAX RATE_MAX
src/auth/ticket.rs TICKET_MS
src/auth/audit.rs REFUSALS_MAX
";
const MEMORY: &str = "server/src/config/memory.rs";
const SHARES: [&str; 8] =
    ["requests", "replies", "relayed", "turns", "messages", "tracked", "events", "queue_unit"];

const SIZES: [(u64, &str); 3] = [(1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")];
const TIMES: [(u64, &str); 4] = [(86_400_000, "days"), (3_600_000, "h"), (1_000, "s"), (1, "ms")];

#[test]
fn the_page_of_limits_is_current() {
    let mut lines = Vec::new();
    for line in LIMITS.trim().lines() {
        let (file, names) = line.split_once(' ').expect("a line has two words");
        if file == "#" {
            lines.push(format!("\n## {names}\n\n| limit | value | notes |\n|---|--:|---|"));
        } else {
            let code = read(format!("server/{file}"));
            lines.extend(names.split(' ').map(|name| row(&code, name, value)));
        }
    }
    let code = read(MEMORY);
    lines.push(format!("\n## Memory\n\n{}", comment(&code, "struct MemoryShares ").join("\n")));
    lines.push("\n| use | share | notes |\n|---|---|---|".to_owned());
    lines.extend(SHARES.map(|name| row(&code, name, |_, expression| share(expression))));
    check_generated("limits.md", &lines.join("\n"));
}

#[test]
fn values_get_their_units() {
    assert_eq!(value("KEY_BYTES_MAX", "4096"), "4 KiB");
    assert_eq!(value("ROWS_MAX", "250 * 1_000"), "250,000");
    assert_eq!(value("TIME_MAX", "Duration::from_secs(95)"), "95 s");
    assert_eq!(value("TTL_MS", "1_000..=3_600_000"), "1 s to 1 h");
    assert_eq!(share("events.unwrap_or(part(32).min(64 << 20))"), "1/32, at most 64 MiB");
}

/// Returns the row of a constant, or of a field whose value is the last one that the file gives it.
fn row(code: &str, name: &str, show: fn(&str, &str) -> String) -> String {
    let start = format!("{name}: ");
    let lines = code.lines().take_while(|line| *line != "mod tests {");
    let line = lines.filter(|line| declares(line, &start)).last().unwrap_or_else(|| panic!("no {name}"));
    let (_, expression) = line.split_once(" = ").or(line.split_once(": ")).expect("the line has a value");
    let text = comment(code, &start).join(" ");
    let (limit, notes) = text.split_once(". ").unwrap_or((text.trim_end_matches('.'), ""));
    let limit = limit.replace(", in bytes", "").replace(", in milliseconds", "");
    let value = show(&name.to_uppercase(), expression.trim_end_matches([';', ',']));
    format!("| {} | {value} | {} |", cell(&limit), cell(notes))
}

/// True if the line begins with `start`, after its visibility and `const`.
fn declares(line: &str, start: &str) -> bool {
    let is_prefix = |word: &str| word.starts_with("pub") || word.ends_with(')') || word == "const";
    line.split_once(start)
        .is_some_and(|(before, _)| before.ends_with(' ') && before.split_whitespace().all(is_prefix))
}

/// Returns the lines of the doc comment of the first item that begins with `start`.
fn comment<'a>(code: &'a str, start: &str) -> Vec<&'a str> {
    let mut lines = Vec::new();
    for line in code.lines().take_while(|line| !declares(line, start)).map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            lines.push(text.trim());
        } else if !line.starts_with("#[") {
            lines.clear();
        }
    }
    assert!(!lines.is_empty(), "{start}has no comment");
    lines
}

/// Evaluates an expression. Its type or the name of its constant gives the unit.
fn value(name: &str, expression: &str) -> String {
    if let Some((low, high)) = expression.split_once("..=") {
        format!("{} to {}", value(name, low), value(name, high))
    } else if let Some(seconds) = argument(expression, "from_secs(") {
        with_unit(number(seconds) * 1_000, &TIMES)
    } else if let Some(ms) = argument(expression, "from_millis(") {
        with_unit(number(ms), &TIMES)
    } else if name.split('_').any(|word| word == "MS") {
        with_unit(number(expression), &TIMES)
    } else if name.contains("BYTES") {
        with_unit(number(expression), &SIZES)
    } else {
        grouped(number(expression))
    }
}

/// Describes an expression like `part(16).min(256 << 20)`.
fn share(expression: &str) -> String {
    let part = argument(expression, "part(").expect("a share is a part");
    let most = argument(expression, "min(").map(|it| format!(", at most {}", with_unit(number(it), &SIZES)));
    format!("1/{part}{}", most.unwrap_or_default())
}

fn argument<'a>(expression: &'a str, call: &str) -> Option<&'a str> {
    expression.split_once(call)?.1.split(')').next()
}

/// Evaluates literals, their products, and a shift.
fn number(expression: &str) -> u64 {
    let literal = |text: &str| text.replace('_', "").parse::<u64>().expect("the value has only literals");
    let (product, shift) = expression.split_once(" << ").unwrap_or((expression, "0"));
    product.split(" * ").map(literal).product::<u64>() << literal(shift)
}

/// Writes a number in the largest unit that divides it.
fn with_unit(number: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().find(|(size, _)| number.is_multiple_of(*size)).expect("the last is 1");
    let unit = if number == *size && *unit == "days" { "day" } else { unit };
    format!("{} {unit}", grouped(number / size))
}

fn grouped(number: u64) -> String {
    if number < 1_000 {
        number.to_string()
    } else {
        format!("{},{:03}", grouped(number / 1_000), number % 1_000)
    }
}

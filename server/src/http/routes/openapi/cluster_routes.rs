//! The operations for operators: tokens, the cluster, backups, and the state of one node.

use super::operation::ApiOperation;
use super::shapes::any_of;
use meridian_api::error::Code::*;
use serde_json::{Value, json};

/// Returns the operations on access tokens.
pub(super) fn tokens() -> Vec<ApiOperation> {
    let writing = [Quarantined, OriginsFull, OutcomeUnknown, DiskFull];
    vec![
        admin("get /v1/tokens", "listTokens", "List the access tokens").answers_json(
            200,
            "The tokens.",
            "TokenList",
        ),
        admin("post /v1/tokens", "createToken", "Create an access token")
            .reads_json(
                "NewToken",
                json!({"name": "report", "allow": ["read"], "buckets": ["users"], "ttl": "30d"}),
            )
            .answers_json(201, "The token, with its secret.", "CreatedToken")
            .fails(&[BucketInvalid, TokenConflict])
            .fails(&writing),
        admin("delete /v1/tokens/{name}", "revokeToken", "Revoke an access token")
            .takes("name.token")
            .answers_json(200, "The token is revoked.", "RevokedToken")
            .fails(&[TokenNotFound])
            .fails(&writing),
    ]
}

/// Returns the operations on the cluster.
pub(super) fn cluster() -> Vec<ApiOperation> {
    let member = |line, id, summary| change(line, id, summary).takes("name.member").fails(&[MemberNotFound]);
    let plan = |line, id, summary| {
        change(line, id, summary)
            .takes("placement copies weights")
            .answers_json(200, "The plan.", "Plan")
            .fails(&[MemberNotFound])
    };
    vec![
        ApiOperation::new("get /v1/cluster", "getCluster", "Show the members and the problems")
            .answers_json(200, "The cluster, as this node sees it.", "ClusterStatus")
            .fails(&[NoCoordinator]),
        ApiOperation::new("get /v1/cluster/convergence", "getConvergence", "Compare all replicas")
            .takes("all.shards")
            .answers_json(200, "The result of the comparison.", "Convergence"),
        ApiOperation::new("get /v1/cluster/load", "getLoad", "Show the load of all nodes in the last hour")
            .takes("since_ms")
            .answers_json(200, "The requests, their times, and the slowest ones.", "ClusterLoad"),
        member("post /v1/cluster/members/{name}/remove", "removeMember", "Remove nodes from the cluster")
            .takes("accept_loss"),
        member("post /v1/cluster/members/{name}/add", "addMember", "Let a removed node join again"),
        change("post /v1/cluster/recover", "recover", "Elect a leader after most voters were lost")
            .takes("accept_strong_loss"),
        change("post /v1/cluster/accept-loss", "acceptLoss", "Let this node serve without lost data"),
        change("post /v1/cluster/strong/enable", "enableStrong", "Enable strong keys, for good"),
        ApiOperation::new(
            "get /v1/cluster/leaders",
            "getLeaders",
            "Show the order of leaders, and the voters",
        )
        .answers_json(200, "The order, and who leads.", "Leaders")
        .fails(&[NotAvailable]),
        change("post /v1/cluster/leaders", "nameLeaders", "Set the order of leaders")
            .takes("order")
            .fails(&[NotAvailable]),
        ApiOperation::new(
            "get /v1/cluster/queues",
            "getQueues",
            "Show the region and the Redis primaries of the queue databases",
        )
        .answers_json(200, "The region, the level and the primaries.", "QueueDatabases")
        .fails(&[NotAvailable]),
        change(
            "post /v1/cluster/queues",
            "placeQueues",
            "Set the region and the level of the queue databases, or their numbers",
        )
        .takes("region.queues level.queues force.queues databases.queues")
        .fails(&[NotAvailable]),
        plan("post /v1/cluster/plan", "showPlan", "Show how the shards would be placed"),
        plan("post /v1/cluster/plan/commit", "commitPlan", "Move the shards").takes("if_epoch"),
        change("post /v1/cluster/plan/cancel", "cancelPlan", "Stop moving the shards")
            .takes("placement")
            .fails(&[PlacementUnknown]),
        ApiOperation::new("get /v1/cluster/placements", "getPlacements", "Show the placements")
            .answers_json(200, "Their regions, nodes and moves.", "Placements")
            .fails(&[NotAvailable]),
        change(
            "post /v1/cluster/placements/{name}/delete",
            "deletePlacement",
            "Delete an empty placement, for good",
        )
        .takes("name.placement")
        .fails(&[PlacementUnknown, LevelUnreachable, Quarantined, OutcomeUnknown]),
    ]
}

/// Returns the operations that `meridian backup` and `meridian restore` use.
pub(super) fn backups() -> Vec<ApiOperation> {
    let token = json!({
        "name": "archive", "hash": vec![0; 32], "revocations": 0,
        "rights": {"allow": ["read"], "buckets": ["users"], "prefix": ""},
    });
    vec![
        ApiOperation::new("get /v1/backup", "listBackupParts", "List the parts of a backup")
            .answers_json(200, "The parts.", "BackupParts")
            .takes("placement.backup")
            .fails(&[PlacementRequired, PlacementUnknown, NotInRegion]),
        ApiOperation::new("get /v1/backup/{part}", "getBackupPart", "Read a part of a backup")
            .takes("since.backup consistency timeout")
            .answers(
                200,
                "JSON Lines. The schema describes one line. The part is whole only if the last line has `complete`.",
                json!({"application/jsonl": {"schema": any_of(&["BackupLine", "BackupVector"])}}),
            )
            .fails(&[PathNotFound, NotInRegion, LevelUnreachable, Quarantined, NoMajority, OutcomeUnknown]),
        ApiOperation::new("put /v1/backups/last", "noteLastBackup", "Tell the metrics of the newest scheduled backup")
            .takes("every age place")
            .answers(204, "Done.", Value::Null),
        ApiOperation::new("post /v1/restore/settle", "settle", "Let the replicas of each shard exchange their data")
            .takes("placement consistency timeout")
            .answers_json(200, "The result.", "Settled")
            .fails(&[PlacementUnknown, NotInRegion, LevelUnreachable, Quarantined, OutcomeUnknown]),
        ApiOperation::new("post /v1/restore/revision", "raiseRevision", "Raise the revision above those of a backup")
            .takes("above timeout")
            .answers_json(200, "The new revision of the strong keys.", "Raised")
            .fails(&[NoMajority, OutcomeUnknown, DiskFull]),
        ApiOperation::new("post /v1/restore/redis", "restoreRedis", "Make the buckets `redis-N` databases of Redis, for good")
            .answers(204, "The buckets are databases.", Value::Null)
            .fails(&[MembersConflict, Quarantined, OriginsFull, OutcomeUnknown, DiskFull]),
        admin("post /v1/restore/token", "restoreToken", "Bring back an access token of a backup")
            .reads_json("StoredToken", token)
            .answers_json(200, "The token is restored or skipped.", "RestoredToken")
            .fails(&[TokenConflict, Quarantined, OriginsFull, OutcomeUnknown, DiskFull]),
    ]
}

/// Returns the operations on the node that answers.
pub(super) fn node() -> Vec<ApiOperation> {
    let text = json!({"text/plain": {"schema": {"type": "string"}}});
    let document =
        json!({"application/json": {"schema": {"type": "object", "required": ["openapi", "info", "paths"]}}});
    vec![
        ApiOperation::new("get /healthz", "getHealth", "Check that the process runs").open().answers(
            200,
            "The process runs.",
            text.clone(),
        ),
        ApiOperation::new("get /readyz", "getReadiness", "Check that the node serves requests")
            .open()
            .answers(200, "The node is ready.", text.clone())
            .fails(&[NotReady]),
        ApiOperation::new("get /v1/limits", "getLimits", "Read the limits of writes through this node")
            .answers_json(200, "The limits.", "WriteLimits"),
        ApiOperation::new("get /metrics", "getMetrics", "Read the metrics").answers(
            200,
            "Prometheus text format 0.0.4.",
            text,
        ),
        ApiOperation::new("get /openapi.json", "getOpenApi", "Read this document")
            .open()
            .answers(200, "The document.", document)
            .fails(&[EncodingUnsupported]),
        links("get /v1/dev/links", "getLinks", "List the links that are cut, in tests").answers_json(
            200,
            "The links.",
            "CutLinks",
        ),
        links("put /v1/dev/links", "cutLinks", "Cut network links, in tests")
            .reads_json("Links", json!({"cut": []}))
            .answers(204, "Done.", Value::Null),
    ]
}

fn links(line: &'static str, id: &str, summary: &str) -> ApiOperation {
    ApiOperation::new(line, id, summary)
        .about("The node must run with `--faults`. Otherwise the answer is 404.")
        .fails(&[PathNotFound])
}

fn admin(line: &'static str, id: &str, summary: &str) -> ApiOperation {
    ApiOperation::new(line, id, summary)
        .about("Needs an `admin` token, also at a node that requires no tokens.")
}

fn change(line: &'static str, id: &str, summary: &str) -> ApiOperation {
    admin(line, id, summary).takes("dry_run").answers_json(200, "The effect.", "MembersChange").fails(&[
        BodyInvalid,
        MembersConflict,
        RequestTooLarge,
        NoCoordinator,
    ])
}

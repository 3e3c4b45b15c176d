//! The routes of the API. Each parses its request, calls the service, and renders the reply.

pub(super) mod backup;
pub(super) mod batch;
pub(super) mod buckets;
pub(super) mod cluster;
pub(super) mod contents;
pub(super) mod dashboard;
pub(super) mod inspect;
pub(super) mod kv;
pub(super) mod openapi;
pub(super) mod operations;
pub(super) mod strong;
pub(super) mod tokens;
pub(super) mod watch;

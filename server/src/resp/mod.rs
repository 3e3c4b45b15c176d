//! The port for clients of Redis.

#[expect(dead_code, reason = "the connection does not exist yet")]
mod subscriptions;

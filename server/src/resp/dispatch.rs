//! The way of a command: into the next job, into a MULTI, or to the connection itself.

use super::pipeline::Pipeline;
use super::session::{self, NO_AUTH, Session};
use meridian_redis::command::Command;
use meridian_redis::error::Error;
use meridian_redis::reply::{Protocol, Reply};
use meridian_redis::table::Action;

/// Adds a command to the pipeline, or returns it if the connection answers it.
pub(super) fn dispatch(
    command: Command,
    session: &Session<'_>,
    pipeline: &mut Pipeline,
    has_subscriptions: bool,
) -> Result<Option<Command>, Error> {
    let name = command.spec().name;
    let is_subscription = matches!(name, "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe");
    let is_subscriber = has_subscriptions && session.protocol == Protocol::Resp2;
    match name {
        "quit" | "reset" => return Ok(Some(command)),
        "auth" | "hello" if !pipeline.is_in_multi() && !is_subscriber => return Ok(Some(command)),
        _ if session.caller.is_none() => return Err(NO_AUTH),
        _ if is_subscriber && !is_subscription && name != "ping" => {
            let allowed =
                "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
            return Err(format!("ERR Can't execute '{name}': {allowed}").into());
        }
        "multi" => pipeline.multi(session.database),
        "exec" => {
            if let Some(Err(denial)) =
                session.caller.as_ref().map(|caller| session.service.access.recheck(caller))
            {
                pipeline.discard();
                return Err(session::refusal(&denial, "NOAUTH"));
            }
            pipeline.exec();
        }
        "discard" if !pipeline.is_in_multi() => return Err(Error::of("ERR DISCARD without MULTI")),
        "discard" | "unwatch" if pipeline.is_in_multi() == (name == "discard") => {
            pipeline.discard();
            pipeline.reply(Reply::OK);
        }
        "watch" if pipeline.is_in_multi() => {
            pipeline.reply(Error::of("ERR WATCH inside MULTI is not allowed"));
        }
        "watch" => pipeline.watch(session.admit().map(|_| command)),
        _ if pipeline.is_in_multi() && (is_subscription || matches!(name, "auth" | "hello" | "wait")) => {
            return Err(Error::of("ERR Command not allowed inside a transaction"));
        }
        _ => {
            let command = session.resolve_script(command, pipeline.scripts())?;
            let is_own = matches!(command.spec().action, Action::Connection);
            if !is_own {
                session.admit()?;
            }
            if pipeline.is_in_multi() {
                command.check(&session.terms, session.service.shard_count())?;
                pipeline.queue(command)?;
            } else if is_own || matches!(name, "ping" | "echo") && pipeline.units.is_empty() {
                return Ok(Some(command));
            } else {
                pipeline.push(command);
            }
        }
    }
    Ok(None)
}

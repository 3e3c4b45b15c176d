//! The way of a command: into the next job, into a MULTI, or to the connection itself.

use super::news::NOT_SWITCHED;
use super::pipeline::Pipeline;
use super::scripts;
use super::session::{NO_AUTH, Session};
use meridian_redis::command::Command;
use meridian_redis::error::Error;
use meridian_redis::reply::{Protocol, Reply};
use meridian_redis::table::{Action, Flag};

/// Adds a command to the pipeline, or returns it if the connection answers it.
pub(super) fn dispatch(
    command: Command,
    session: &Session<'_>,
    pipeline: &mut Pipeline,
    has_subscriptions: bool,
) -> Result<Option<Command>, Error> {
    let spec = command.spec();
    let name = spec.name;
    let is_subscriber = has_subscriptions && session.protocol == Protocol::Resp2;
    if session.caller.is_none() && !spec.has(Flag::BeforeAuth) {
        return Err(NO_AUTH);
    } else if is_subscriber && !spec.has(Flag::ForSubscriber) {
        let allowed =
            "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
        return Err(format!("ERR Can't execute '{name}': {allowed}").into());
    } else if pipeline.is_in_multi() && !spec.has(Flag::InMulti) {
        return Err(Error::of("ERR Command not allowed inside a transaction"));
    }
    match name {
        // A node of the previous release does not know them.
        "sort" | "sort_ro" | "spublish" | "ssubscribe" | "json.arrinsert" | "json.arrpop"
        | "json.objkeys" | "json.objlen"
            if !session.service.node.membership().version().has_format(11) =>
        {
            return Err(NOT_SWITCHED);
        }
        "quit" | "reset" => return Ok(Some(command)),
        "multi" => match session.recheck() {
            Err(Error::Text(text)) if text.starts_with("NOAUTH") => return Err(NO_AUTH),
            // After a refusal that passes, the commands of a MULTI would run one by one.
            _ => pipeline.multi(session.database),
        },
        "exec" => {
            session.recheck().inspect_err(|_| pipeline.discard())?;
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
        _ => {
            if matches!(spec.action, Action::Script) {
                session.recheck()?;
            }
            let command = scripts::resolve(&session.server.scripts, command, pipeline.scripts())?;
            let is_own = matches!(command.spec().action, Action::Connection);
            if is_own {
                session.admit_own(&command)?;
            } else if pipeline.has_queued_data() {
                // A MULTI counts once for the rate, or one with many commands could never run.
                session.recheck()?;
            } else {
                session.admit()?;
            }
            if pipeline.is_in_multi() {
                command.check(&session.terms, session.service.shard_count())?;
                let may_share = matches!(command.spec().action, Action::Script)
                    && session.service.node.membership().version().has_format(11);
                pipeline.queue(command, may_share)?;
            } else if is_own
                || command.may_block()
                || matches!(name, "ping" | "echo") && pipeline.units.is_empty()
            {
                return Ok(Some(command));
            } else {
                pipeline.push(command);
            }
        }
    }
    Ok(None)
}

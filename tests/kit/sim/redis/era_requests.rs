//! The requests of the clients of a queue database.

use super::era_keys::{LOCK_US, RequestResult};
use super::homes::{Client, DATABASE};
use super::{Simulation, command_in};
use meridian_redis::job::Unit;
use meridian_redis::reply::Reply;
use rand::RngExt;
use std::collections::BTreeSet;

/// Number of tasks from which clients only take them.
const TASKS_MAX: usize = 12;

impl Simulation {
    pub(super) fn run_request(&mut self, client: Client) -> Result<Option<RequestResult>, String> {
        let Some(tasks) = self.read_tasks(client)? else { return Ok(None) };
        match self.rng.redis.random_range(0..10) {
            _ if self.redis.homes.waiting_readers.remove(&client.at) => self.read_chain(client, &tasks),
            0..3 if tasks.len() < TASKS_MAX => self.push_task(client),
            0..5 => self.take_task(client, tasks.first().copied()),
            5 => self.use_lock(client),
            6..8 => self.use_group(client),
            _ => self.read_chain(client, &tasks),
        }
    }

    /// Adds an entry and has one delivered. Then claims or acknowledges the oldest pending ones.
    fn use_group(&mut self, client: Client) -> Result<Option<RequestResult>, String> {
        let read = format!("XREADGROUP GROUP g c{} COUNT 1 STREAMS events# >", client.at);
        let lines = [
            "XGROUP CREATE events# g 0 MKSTREAM",
            "XADD events# * f v",
            &read,
            "XPENDING events# g - + 1000",
        ];
        let Some([_, _, Reply::Keyed(read), pending]) = self.run_in_queue(client, lines.map(String::from))?
        else {
            return Ok(None);
        };
        let (pending, keys) = (entry_ids(&pending), self.redis.homes.keys(client.era));
        let lost = keys
            .delivered
            .iter()
            .find(|id| !pending.contains(id) && !keys.acknowledged.contains(*id))
            .cloned();
        let oldest = &pending[..pending.len() / 2];
        let ids = String::from_utf8_lossy(&oldest.join(&b' ')).into_owned();
        if pending.len() > TASKS_MAX {
            keys.acknowledged.extend(oldest.iter().cloned());
            let first = String::from_utf8_lossy(&pending[oldest.len()]);
            self.run_in_queue(
                client,
                [format!("XACK events# g {ids}"), format!("XTRIM events# MINID {first}")],
            )?;
        } else if !oldest.is_empty() && self.rng.redis.random_ratio(1, 4) {
            self.run_in_queue(client, [format!("XCLAIM events# g c{} 0 {ids}", client.at)])?;
        }
        self.redis.homes.is_reply_held = true;
        Ok(Some(RequestResult::Delivered(entry_ids(&read[0].1).remove(0), lost)))
    }

    /// Adds a task and a key with a short life, and tries to make the last such key permanent.
    pub(super) fn push_task(&mut self, client: Client) -> Result<Option<RequestResult>, String> {
        self.redis.homes.asked += 1;
        let task = self.redis.homes.asked;
        let keys = self.redis.homes.keys(client.era);
        let brief = keys.brief;
        let lines = [
            format!("RPUSH tasks# {task}"),
            "INCR number#".into(),
            format!("GETSET last# {}", keys.chain.next()),
            format!("SET brief{task} v PX 600"),
            format!("PERSIST brief{}", if task.is_multiple_of(3) { brief } else { 0 }),
            format!("RPUSH copies# {task}"),
        ];
        let Some([_, Reply::Integer(number), before, _, persists, _]) = self.run_in_queue(client, lines)?
        else {
            return Ok(None);
        };
        let permanent = (persists == true.into()).then_some(brief);
        let keys = self.redis.homes.keys(client.era);
        keys.brief = task;
        Ok(Some(RequestResult::Pushed(
            task,
            number,
            keys.chain.write(client.home, number_in(&before), number, permanent),
        )))
    }

    /// Removes a task. Now and then the list is replaced, which is a wipe.
    fn take_task(&mut self, client: Client, task: Option<u64>) -> Result<Option<RequestResult>, String> {
        let Some(task) = task else { return Ok(None) };
        self.redis.homes.keys(client.era).taken.insert(task);
        if client.era.has_rounds && self.rng.redis.random_ratio(1, 8) {
            self.run_in_queue(client, ["RENAME tasks# spare#".into(), "RENAME spare# tasks#".into()])?;
        }
        let lines = [format!("LREM tasks# 0 {task}"), format!("LREM copies# 0 {task}")];
        Ok(self.run_in_queue(client, lines)?.map(|_| RequestResult::Taken(task)))
    }

    /// Tries to take the lock. Now and then its holder releases it instead.
    fn use_lock(&mut self, client: Client) -> Result<Option<RequestResult>, String> {
        let releases = self.rng.redis.random_ratio(1, 4);
        if let Some((holder, _)) = self.redis.homes.keys(client.era).lock.take_if(|_| releases) {
            if self.run_in_queue(client, ["GET lock#".into()])? == Some([Reply::bulk(holder.to_string())]) {
                self.run_in_queue(client, ["DEL lock#".into()])?;
            }
            return Ok(None);
        }
        self.redis.homes.asked += 1;
        let holder = self.redis.homes.asked;
        let reply = self.run_in_queue(client, [format!("SET lock# {holder} NX PX {}", LOCK_US / 1_000)])?;
        Ok((reply == Some([Reply::OK])).then_some(RequestResult::Locked(holder, self.now_us)))
    }

    /// Returns the tasks that a node shows, if it shows the database.
    pub(super) fn read_tasks(&mut self, client: Client) -> Result<Option<Vec<u64>>, String> {
        let lines = ["LRANGE tasks# 0 -1".into(), "LRANGE copies# 0 -1".into()];
        let Some([Reply::Array(tasks), Reply::Array(copies)]) = self.run_in_queue(client, lines)? else {
            return Ok(None);
        };
        let [tasks, copies] =
            [tasks, copies].map(|list| list.iter().filter_map(number_in).collect::<BTreeSet<u64>>());
        // After the end of an era, two RENAMEs may merge, and each keeps what the other has
        // removed.
        let is_one = if client.era.has_rounds {
            self.is_present(client.at, client.era)
        } else {
            !self.redis.homes.has_damaged_log
        };
        if tasks != copies && is_one {
            return Err(format!(
                "n{} shows half a script: the tasks {tasks:?}, and the copies {copies:?}",
                client.at + 1
            ));
        }
        Ok(Some(tasks.into_iter().collect()))
    }

    /// Reads the chain, and looks for a task or a permanent key that the home does not show.
    fn read_chain(&mut self, client: Client, shown: &[u64]) -> Result<Option<RequestResult>, String> {
        let Some([last, count]) = self.run_in_queue(client, ["GET last#".into(), "GET number#".into()])?
        else {
            return Ok(None);
        };
        let keys = self.redis.homes.keys(client.era);
        let sight = keys.chain.see(number_in(&last), number_in(&count).unwrap_or(0));
        let task = keys.owed.iter().find(|task| !shown.contains(task) && !keys.taken.contains(task));
        let mut lost = task.map(|task| format!("the task {task}"));
        if let Some(key) = keys.chain.permanent(sight.last()).filter(|_| client.era.has_rounds)
            && self.run_in_queue(client, [format!("EXISTS brief{key}")])? == Some([false.into()])
            && !self.has_clock_jumped
        {
            lost = Some(format!("the permanent key brief{key}"));
        }
        if let Some((write, key)) = self.redis.homes.keys(client.era).chain.next_permanent(sight.last())
            && self.run_in_queue(client, [format!("EXISTS brief{key}")])? == Some([false.into()])
        {
            self.redis.homes.keys(client.era).refuted.insert(write);
        }
        Ok(Some(RequestResult::Read(sight, lost)))
    }

    /// Runs commands as a MULTI. A `#` stands for the era. Returns `None` if the node refuses it.
    fn run_in_queue<const COUNT: usize>(
        &mut self,
        Client { at, era, .. }: Client,
        lines: [String; COUNT],
    ) -> Result<Option<[Reply; COUNT]>, String> {
        let number = format!(":{}", self.redis.homes.keys(era).number);
        let lines = lines.map(|line| line.replace('#', &number));
        let commands = lines.iter().map(|line| command_in(DATABASE, line.split(' ')));
        match self.run_unit(at, Unit::Multi(commands.collect(), Vec::new()), &format!("{lines:?}"))? {
            Reply::Array(replies) => Ok(replies.try_into().ok()),
            Reply::Error(error) if error.starts_with("TRYAGAIN") || error.starts_with("OOM") => Ok(None),
            other => Err(format!("n{} answers {lines:?} with {other:?}", at + 1)),
        }
    }
}

/// Returns the number in a string; `None` for a key that is absent.
fn number_in<T: std::str::FromStr>(reply: &Reply) -> Option<T> {
    match reply {
        Reply::Null => None,
        Reply::Bulk(bytes) if let Ok(number) = String::from_utf8_lossy(bytes).parse() => Some(number),
        other => panic!("{other:?} is no number"),
    }
}

/// Returns the first word of each line of a reply.
fn entry_ids(reply: &Reply) -> Vec<Vec<u8>> {
    let Reply::Array(lines) = reply else { panic!("{reply:?} is no list") };
    let id = |line: &Reply| match line {
        Reply::Array(words) if let Reply::Bulk(id) = &words[0] => id.clone(),
        other => panic!("{other:?} has no id"),
    };
    lines.iter().map(id).collect()
}

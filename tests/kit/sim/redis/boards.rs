//! Leaderboards: sorted sets that fill several pages, expire and are deleted. The ledger does not
//! follow them. The check of the counts compares their stored order with their rows.

use super::Simulation;
use meridian_redis::reply::Reply;
use rand::RngExt;

/// Number of different members.
const PLAYERS: u32 = 60;

impl Simulation {
    /// Runs a command that changes a leaderboard. An increment must answer the score that it
    /// leaves, and a deleted board must begin empty. The exception is in core's `types::expiry`:
    /// expired members may return if the clock is behind the time at which they were written.
    pub(super) fn write_board(&mut self, at: usize) -> Result<(), String> {
        let rng = &mut self.rng.redis;
        let key = if rng.random() { "board" } else { "round" };
        let (kind, ttl_ms, count) =
            (rng.random_range(0..20), rng.random_range(100..3_000), rng.random_range(1..20));
        // Long names fill a page soon.
        let mut player =
            || (f64::from(rng.random_range(1..300)) / 10.0, format!("{:->90}", rng.random_range(0..PLAYERS)));
        let (score, member) = player();
        let line = match kind {
            0 => format!("DEL {key}"),
            1 | 2 if key == "round" => format!("PEXPIRE {key} {ttl_ms}"),
            1..4 => format!("ZPOPMIN {key} {count}"),
            4 => format!("ZREM {key} {member}"),
            5..11 => (0..count)
                .map(|_| player())
                .fold(format!("ZADD {key}"), |line, (score, member)| format!("{line} {score} {member}")),
            11 => return self.trim_board(at, key, count as usize / 2),
            _ => format!("ZINCRBY {key} {score} {member}"),
        };
        let may_revive = key == "round" && self.is_behind_absent_round(at)?;
        let (read, right) = match self.run_redis(at, &line)? {
            Reply::Double(_) if may_revive => return Ok(()),
            answered @ Reply::Double(_) => (format!("ZSCORE {key} {member}"), answered),
            Reply::Integer(1) if kind == 0 => {
                match self.run_redis(at, &format!("ZADD {key} {score} {member}"))? {
                    Reply::Error(_) => return Ok(()),
                    _ => (format!("ZCARD {key}"), Reply::Integer(1)),
                }
            }
            _ => return Ok(()),
        };
        let reply = self.run_redis(at, &read)?;
        if reply != right {
            return Err(format!("after {line}, n{} answers {reply:?} to {read}, not {right:?}", at + 1));
        }
        Ok(())
    }

    /// Takes note of a write. True if the node shows no board, and its clock is behind a write.
    fn is_behind_absent_round(&mut self, at: usize) -> Result<bool, String> {
        let machine = &self.machines[at];
        let now_ms = machine.node.cluster_time(machine.clock.now(self.now_us)).0;
        self.redis.round_written_ms = self.redis.round_written_ms.max(now_ms);
        Ok(now_ms < self.redis.round_written_ms && self.run_redis(at, "EXISTS round")? == Reply::Integer(0))
    }

    /// Removes all members but the lowest and some of the highest, which must keep their scores.
    fn trim_board(&mut self, at: usize, key: &str, highest: usize) -> Result<(), String> {
        let (read, line) =
            (format!("ZRANGE {key} 0 -1 WITHSCORES"), format!("ZREMRANGEBYRANK {key} 1 -{}", highest + 1));
        let Reply::Pairs(mut left) = self.run_redis(at, &read)? else { return Ok(()) };
        if let Reply::Integer(_) = self.run_redis(at, &line)?
            && left.len() > highest
        {
            left.drain(1..left.len() - highest);
        }
        match self.run_redis(at, &read)? {
            Reply::Pairs(shown) if shown != left => {
                Err(format!("after {line}, n{} shows {shown:?}, not {left:?}", at + 1))
            }
            _ => Ok(()),
        }
    }
}

//! The region and the level of the queue databases: setting them, and saying where the homes are.

use super::members::{map, refusal, refusal_in};
use super::survey::Survey;
use crate::auth::{Caller, Right, audit};
use crate::node::clock;
use crate::service::error::ServiceError;
use crate::service::request::{CallOptions, Consistency};
use crate::service::state::Service;
use meridian_api::cluster::MembersChange;
use meridian_api::error::Code;
use meridian_api::queues::QueueDatabases;
use meridian_core::base::name::Bucket;
use meridian_core::cluster::coordinator::{
    ClusterCommand, ClusterMap, QueueAliases, QueueRegion, QueueRules,
};
use meridian_core::node::{Level, Waited};
use meridian_core::types::Refusal;

impl Service {
    /// Returns the region, the level and the homes.
    pub(crate) async fn queues(&self, caller: &Caller) -> Result<QueueDatabases, ServiceError> {
        caller.may(Right::Monitor)?;
        Ok(view(&Survey::take(self).await))
    }

    /// Sets the region and the level. A dry run only says what would happen.
    pub(crate) async fn place_queues(
        &self,
        caller: &Caller,
        wanted: Option<QueueRegion>,
        is_forced: bool,
        is_dry_run: bool,
    ) -> Result<MembersChange, ServiceError> {
        caller.may(Right::Admin)?;
        self.check_filled()?;
        let (map, mut effect) = (map(self)?, describe(wanted.as_ref()));
        let region = wanted.as_ref().map_or("any region", |region| &region.name);
        let target =
            format!("{region} at {}{}", level(wanted.as_ref()), if is_forced { ", forced" } else { "" });
        let command = ClusterCommand::Queues { wanted, is_forced };
        let Some(next) = map.after(&command).map_err(refusal)? else {
            return Ok(MembersChange { epoch: map.epoch, effect });
        };
        self.check_majorities(&map, &next, is_forced)?;
        if is_forced && next.queues.majority != map.queues.majority {
            effect += ". Warning: the new homes may lack answered writes, and a lock can have two holders";
        }
        if is_dry_run {
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let changed = audit::act(caller, "place queues", &target, self.node.change_members(command)).await;
        Ok(MembersChange { epoch: changed.map_err(|error| refusal_in(&map, error))?, effect })
    }

    /// Sets the numbers that stand for queue databases. A dry run only says what would happen.
    pub(crate) async fn alias_queues(
        &self,
        caller: &Caller,
        aliases: QueueAliases,
        is_dry_run: bool,
    ) -> Result<MembersChange, ServiceError> {
        caller.may(Right::Admin)?;
        self.check_filled()?;
        let (map, mut effect) = (map(self)?, describe_aliases(aliases));
        if map.queues.aliases == aliases {
            return Ok(MembersChange { epoch: map.epoch, effect });
        } else if !self.node.membership().version().has_format(11) {
            return Err(Refusal::NotSwitched("`--databases`").into());
        }
        let survey = Survey::take(self).await;
        if let Some(absent) = map.members.keys().find(|node| !survey.details.contains_key(node)) {
            let detail = format!(
                "{} does not answer, and its clients would go on with other databases: start it, or remove it",
                survey.name(*absent)
            );
            return Err(ServiceError::new(Code::MembersConflict, detail));
        }
        let consistency = Consistency { level: Some(Level::All), ..Consistency::default() };
        for number in aliases.numbers().filter(|number| map.queues.aliases.resolve(*number) == *number) {
            if self
                .has_keys(&Bucket::of_database(number), CallOptions { consistency, ..CallOptions::default() })
                .await?
            {
                let detail = format!(
                    "database {number} has keys, which clients would no longer see: copy them with `meridian export \
                     redis-{number} >FILE` and `meridian import queue:{} FILE`, and delete them with FLUSHDB",
                    aliases.resolve(number)
                );
                return Err(ServiceError::new(Code::MembersConflict, detail));
            }
        }
        effect += ". All Redis connections are closed once";
        if is_dry_run {
            return Ok(MembersChange { epoch: map.epoch, effect });
        }
        let change = self.node.change_members(ClusterCommand::QueueAliases(aliases));
        let changed = audit::act(caller, "alias queues", &describe_aliases(aliases), change).await;
        Ok(MembersChange { epoch: changed.map_err(|error| refusal_in(&map, error))?, effect })
    }

    /// Refuses a change after which the databases would need nodes that do not answer.
    fn check_majorities(
        &self,
        map: &ClusterMap,
        next: &ClusterMap,
        is_forced: bool,
    ) -> Result<(), ServiceError> {
        let is_lost = |region, level| {
            self.shards.queue_shards().any(|shard| {
                let Waited { copies, wanted, .. } = self.node.membership().reachable(
                    self.peers.own(),
                    region,
                    shard,
                    level,
                    clock::mono_ms(),
                );
                copies < wanted
            })
        };
        let QueueRules { wanted, majority, .. } = &next.queues;
        let goal = wanted.as_ref().filter(|region| region.counts_alone).map(|region| &region.name[..]);
        // After a recovery, replicas count again only with half of all holders.
        let needs_all = *majority != map.queues.majority && (majority.needs_all() || is_forced);
        let detail = if let Some(region) = goal.filter(|region| is_lost(region, Level::RegionQuorum)) {
            format!("too few nodes of the region {region} answer: start them first")
        } else if needs_all && is_lost("", Level::Quorum) {
            "most holders do not answer: start them, or give them up with `meridian cluster remove`".into()
        } else if let Some(region) = majority.region().filter(|region| is_lost(region, Level::RegionQuorum)) {
            format!(
                "too few nodes of the region {region} answer: start them, or give up their last writes with `--force`"
            )
        } else {
            return Ok(());
        };
        Err(ServiceError::new(Code::MembersConflict, detail))
    }
}

fn level(wanted: Option<&QueueRegion>) -> &'static str {
    if wanted.is_some_and(|region| region.counts_alone) { Level::RegionQuorum } else { Level::Quorum }
        .as_str()
}

fn describe(wanted: Option<&QueueRegion>) -> String {
    match wanted {
        None => "queue databases have their homes in any region, and need a majority of all holders".into(),
        Some(QueueRegion { name, counts_alone: false }) => {
            format!(
                "queue databases have their homes in {name} if they can, and need a majority of all holders"
            )
        }
        Some(QueueRegion { name, counts_alone: true }) => format!(
            "queue databases have their homes in {name}, and need only a majority there. If {name} is lost, they stop, \
             and their last writes may be lost"
        ),
    }
}

fn describe_aliases(aliases: QueueAliases) -> String {
    let meanings = aliases
        .numbers()
        .map(|number| format!("{number} means the queue database {}", aliases.resolve(number)));
    if aliases.is_empty() {
        "the numbers 0 to 15 mean their own databases".into()
    } else {
        format!("the number {}", Vec::from_iter(meanings).join(", and "))
    }
}

/// Returns the queue databases as a survey shows them.
pub(super) fn view(survey: &Survey) -> QueueDatabases {
    let (rules, mut view) = (&survey.map.queues, QueueDatabases::default());
    view.region = rules.wanted.as_ref().map(|region| region.name.clone());
    view.level = level(rules.wanted.as_ref()).into();
    view.changing = rules.majority.region().filter(|_| rules.majority.is_changing()).map(String::from);
    view.databases = rules.aliases.numbers().collect();
    let homes = survey.details.iter().filter(|(_, details)| !details.queue_homes.is_empty());
    view.homes = homes.map(|(node, details)| (survey.name(*node), details.queue_homes.clone())).collect();
    view
}

//! Strong keys, leases, locks and queues, and the promises about them.
//!
//! - `plan`: the limits and the load that a seed draws;
//! - `clients`: the requests; `calls`: their attempts and answers;
//! - `ledger`: the revisions that the copies have shown; `copies`: the checks of each copy;
//! - `model`: the result of a request, written from the documentation;
//! - `revisions`: the replay of all answers; `holders`: leases and locks in true time;
//! - `stores`: the operator who enables and recovers, and the end of a run;
//! - `leaders`: the operator who names leaders, and the maintenance at the end.
//!
//! Not judged are the order in which waiting requests succeed, and the answers after the recovery
//! of a damaged copy, which loses rows.

mod plan;
mod model;
mod ledger;
mod calls;
mod clients;
mod copies;
mod holders;
mod revisions;
mod stores;
mod leaders;

pub use calls::StrongFigures;

use super::plan::{Options, Plan};
use super::{Event, Simulation};
use calls::Calls;
use clients::StrongClient;
use copies::ObservedCopy;
use ledger::Ledger;
use meridian_core::cluster::coordinator::{Ballot, BallotContent, CoordinatorMessage, Lineage};
use meridian_core::message::Message;
use meridian_core::strong::StrongContent;
use plan::StrongPlan;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use stores::StoreOperator;

/// Interval between the steps of the operator and the clients.
const STEP_US: u64 = 100_000;
/// Maximum delay of a late duplicate.
const LATE_US: u64 = 6_000_000;

/// The clients of the store, and all that was seen of it.
pub(super) struct StrongKeys {
    plan: StrongPlan,
    rng: ChaCha8Rng,
    clients: Vec<StrongClient>,
    calls: Calls,
    copies: Vec<ObservedCopy>,
    ledgers: BTreeMap<Lineage, Ledger>,
    operator: StoreOperator,
    /// The rows with a flipped bit, each with its value since then.
    flips: Vec<(Vec<u8>, Vec<u8>)>,
}

impl StrongKeys {
    /// Draws the load, and sets the limits of the store in the nodes' configuration.
    pub(super) fn draw(mut rng: ChaCha8Rng, run: &mut Plan, options: &Options) -> StrongKeys {
        let plan = StrongPlan::draw(&mut rng, run, options);
        run.config.strong = plan.limits;
        StrongKeys {
            clients: (0..plan.clients).map(|_| StrongClient::default()).collect(),
            plan,
            rng,
            calls: Calls::default(),
            copies: (0..run.nodes).map(|_| ObservedCopy::default()).collect(),
            ledgers: BTreeMap::new(),
            operator: StoreOperator::default(),
            flips: Vec::new(),
        }
    }
}

impl Simulation {
    /// Lets the operator and each client act.
    pub(super) fn step_strong(&mut self) -> Result<(), String> {
        if self.is_ending || self.strong.clients.is_empty() {
            return Ok(());
        }
        let us = self.strong.rng.random_range(1..2 * STEP_US);
        self.schedule(us, Event::StrongStep);
        self.operate_store();
        self.name_leaders_at_times();
        (0..self.strong.clients.len()).for_each(|client| self.step_strong_client(client));
        self.watch_strong()
    }

    /// Returns the node at which a fault happens. Some faults are turned on a leader.
    pub(super) fn aim_at_leader(&mut self, at: usize) -> usize {
        if self.strong.clients.is_empty() || !self.strong.rng.random_ratio(1, 3) {
            return at;
        }
        let leads = |at: &usize| self.machines[*at].is_up && self.machines[*at].node.leads().is_some();
        let leaders: Vec<usize> = (0..self.machines.len()).filter(leads).collect();
        leaders.choose(&mut self.strong.rng).copied().unwrap_or(at)
    }

    /// Returns the time after which a ballot or a message about the store arrives once more,
    /// whatever is cut by then. Most are answers of voters, which let a former leader go on.
    pub(super) fn draw_late_us(&mut self, message: &Message) -> Option<u64> {
        let one_in = match message {
            _ if !self.strong.plan.has_late_duplicates || self.is_ending => return None,
            Message::Coordinator(message) => match &**message {
                CoordinatorMessage::Ballot(Ballot { content: BallotContent::Accepted { .. }, .. }) => 2,
                CoordinatorMessage::Ballot(_) => 100,
                _ => return None,
            },
            Message::Strong(message)
                if matches!(message.content, StrongContent::Status(_) | StrongContent::Heartbeat { .. }) =>
            {
                100
            }
            Message::Strong(_) => 8,
            _ => return None,
        };
        self.strong.rng.random_ratio(1, one_in).then(|| self.strong.rng.random_range(1..LATE_US))
    }

    /// Checks at the end of a run that the store works, and judges all answers.
    pub(super) fn check_strong(&mut self) -> Result<(), String> {
        if self.strong.clients.is_empty() {
            return Ok(());
        }
        self.check_store_works()?;
        self.check_leaders().map_err(|violation| format!("leaders: {violation}"))?;
        self.check_all_answered()?;
        let StrongKeys { calls, ledgers, plan, .. } = &self.strong;
        self.figures.stores += ledgers.len() as u64;
        self.figures.stores_excused += ledgers.values().filter(|ledger| ledger.has_lost_rows).count() as u64;
        for (lineage, ledger) in ledgers.iter().filter(|(_, ledger)| !ledger.has_lost_rows) {
            let leases = revisions::check(*lineage, ledgers, &calls.all, plan)
                .map_err(|violation| format!("revisions: {violation}"))?;
            holders::check(*lineage, ledger, &calls.all, &leases, &mut self.figures.strong)
                .map_err(|violation| format!("holders: {violation}"))?;
        }
        Ok(())
    }
}

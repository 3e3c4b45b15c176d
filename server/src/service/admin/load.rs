//! The load of the whole cluster: each node samples its own, and any node adds the samples up.

use super::survey::ask_members;
use crate::auth::{Caller, Right};
use crate::load::{Distribution, STEP_MS, Sample, SlowRequest};
use crate::node::clock;
use crate::peers::{PeerStatus, PeerView, Peers};
use crate::service::error::ServiceError;
use crate::service::state::Service;
use meridian_core::base::name::Bucket;
use serde::Serialize;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum time for a member's samples. Then it counts as missing.
const MEMBER_TIME_MAX: Duration = Duration::from_secs(3);
/// Age below which a sample is left out, because other nodes may not have ended theirs yet.
const AGE_MS_MIN: u64 = 300;

/// The load of all members over time.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct ClusterLoad {
    /// The time that each point covers, in milliseconds.
    step_ms: u64,
    /// The members that have not told their load.
    missing: Vec<String>,
    /// The points, oldest first.
    points: Vec<LoadPoint>,
}

/// The requests that all nodes have answered in one step, over HTTP and the Redis protocol.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct LoadPoint {
    /// The end of the step, in milliseconds since 1970.
    time_ms: u64,
    /// The number of nodes whose requests are counted.
    nodes: usize,
    reads: TimedRequests,
    writes: TimedRequests,
    /// The number of batches, and of other HTTP requests that are no GET or HEAD.
    others: u64,
    /// The number of requests that a node has failed to serve.
    failed: u64,
    /// The longest lag between two connected nodes.
    lag_ms: Option<u64>,
    slowest: Option<SlowestRequest>,
}

/// A number of requests, with estimates of their times.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct TimedRequests {
    count: u64,
    median_ms: Option<f64>,
    p99_ms: Option<f64>,
}

/// The slowest request of a step.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct SlowestRequest {
    /// The node that the client has asked.
    node: String,
    #[serde(flatten)]
    request: SlowRequest,
}

impl Service {
    /// Ends a sample of this node's load after each step.
    pub(crate) async fn sample_load(&self) -> Infallible {
        let mut last_ms = clock::wall_ms() / STEP_MS * STEP_MS;
        loop {
            sleep(Duration::from_millis(STEP_MS - clock::wall_ms() % STEP_MS)).await;
            let time_ms = clock::wall_ms() / STEP_MS * STEP_MS;
            if std::mem::replace(&mut last_ms, time_ms) != time_ms {
                self.metrics.load.sample(time_ms, self.longest_lag_ms());
            }
        }
    }

    /// Asks all members for their load after a time, and adds it up.
    pub(crate) async fn cluster_load(
        &self,
        caller: &Caller,
        since_ms: u64,
    ) -> Result<ClusterLoad, ServiceError> {
        caller.may(Right::Monitor)?;
        let until_ms = clock::wall_ms().saturating_sub(AGE_MS_MIN);
        let mut members = self.peers.view();
        members.retain(|view| !self.node.membership().is_removed(view.member.node()));
        let ask = |peers: Peers, node| async move { peers.load(node, since_ms, MEMBER_TIME_MAX).await };
        let mut answers = ask_members(self, &members, ask).await;
        let own = members.into_iter().filter(|view| matches!(view.status, PeerStatus::Own));
        answers.extend(own.map(|view| (view.member, Ok(self.metrics.load.samples(since_ms)))));
        let mut steps = BTreeMap::<u64, Vec<(&str, &Sample)>>::new();
        let mut missing = Vec::new();
        for (member, answer) in &answers {
            missing.extend(answer.is_err().then(|| member.name.clone()));
            for sample in answer.iter().flatten().filter(|sample| sample.time_ms <= until_ms) {
                steps.entry(sample.time_ms).or_default().push((&member.name, sample));
            }
        }
        missing.sort();
        let points = steps.iter().map(|(time_ms, samples)| point(*time_ms, samples, caller));
        Ok(ClusterLoad { step_ms: STEP_MS, missing, points: points.collect() })
    }

    fn longest_lag_ms(&self) -> Option<u64> {
        let lag_ms = |view: PeerView| {
            matches!(view.status, PeerStatus::Connected { .. }).then_some(())?;
            self.node.membership().behind_ms(self.peers.own(), view.member.node(), clock::mono_ms())
        };
        self.peers.view().into_iter().filter_map(lag_ms).max().filter(|_| !self.state.is_gateway())
    }
}

/// Adds up the samples of one step, each with its node's name.
fn point(time_ms: u64, named: &[(&str, &Sample)], caller: &Caller) -> LoadPoint {
    let samples = || named.iter().map(|(_, sample)| *sample);
    let timed = |of: fn(&Sample) -> Distribution| {
        let all = samples().map(of).fold(Distribution::default(), Distribution::plus);
        TimedRequests { count: all.count(), median_ms: all.quantile_ms(0.5), p99_ms: all.quantile_ms(0.99) }
    };
    let slow = named.iter().filter_map(|(node, sample)| Some((*node, sample.slowest.as_ref()?)));
    let slowest = slow.max_by_key(|(_, request)| request.micros).map(|(node, request)| {
        let bucket = request.bucket.as_deref().and_then(|name| Bucket::new(name).ok());
        let may_read =
            |key: &String| bucket.is_some_and(|it| caller.may(Right::Read(&it, key.as_bytes())).is_ok());
        let request = SlowRequest { key: request.key.clone().filter(may_read), ..request.clone() };
        SlowestRequest { node: node.into(), request }
    });
    LoadPoint {
        time_ms,
        nodes: named.len(),
        reads: timed(|sample| sample.reads),
        writes: timed(|sample| sample.writes),
        others: samples().map(|sample| sample.others).fold(0, u64::saturating_add),
        failed: samples().map(|sample| sample.failed).fold(0, u64::saturating_add),
        lag_ms: samples().filter_map(|sample| sample.lag_ms).max(),
        slowest,
    }
}

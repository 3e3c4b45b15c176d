//! The state that all Redis connections share.

use super::barrier::SubscriptionBarrier;
use super::clients::Clients;
use super::keyspace::Keyspace;
use super::news::{KeyNewsHub, NewsDesk};
use super::slowlog::SlowLog;
use super::stats::Stats;
use crate::net::Slots;
use crate::node::clock;
use crate::service::{Service, ServiceLimits};
use meridian_redis::error::Error;
use meridian_redis::events::EventClasses;
use meridian_redis::lua::ScriptCache;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Idle time after which TCP checks that the client is still there.
pub(super) const KEEPALIVE_TIME: Duration = Duration::from_secs(300);
/// Time between two attempts to open the databases while the node is not ready.
const LOADING_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Time between two attempts after the cluster has refused.
const REFUSED_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two looks at the home.
const HOME_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which the first command of a connection waits for the databases.
const OPENING_TIME_MAX: Duration = Duration::from_secs(1);

/// The Redis port of a node.
pub(crate) struct RedisServer {
    pub(super) port: u16,
    pub(super) requires_tls: bool,
    /// Maximum time for the TLS handshake, and for AUTH if the node requires a token.
    pub(super) greeting_time_max: Duration,
    /// The slots of all clients.
    pub(super) slots: Arc<Slots>,
    pub(super) clients: Clients,
    pub(super) barrier: SubscriptionBarrier,
    /// A connection holds a clone of this while it runs WAIT.
    pub(super) waiting: Arc<()>,
    /// Number of connections that were refused at the limit.
    pub(super) refused: AtomicU64,
    pub(super) connections_max: usize,
    pub(super) news: KeyNewsHub,
    pub(super) scripts: ScriptCache,
    pub(super) started: Instant,
    /// The same time, in milliseconds since 1970.
    pub(super) started_ms: u64,
    pub(super) stats: Stats,
    pub(super) slow_log: SlowLog,
    pub(super) keyspace: Arc<Keyspace>,
    is_open: AtomicBool,
    /// The error of commands on data; `None` once the databases are open.
    refusal: watch::Sender<Option<Error>>,
}

impl RedisServer {
    /// Creates the state of a port whose databases are not open yet.
    pub(crate) fn new(
        port: u16,
        requires_tls: bool,
        greeting_time_max: Duration,
        slots: Arc<Slots>,
        limits: &ServiceLimits,
        classes: EventClasses,
    ) -> RedisServer {
        RedisServer {
            port,
            requires_tls,
            greeting_time_max,
            slots,
            clients: Clients::default(),
            barrier: SubscriptionBarrier::default(),
            waiting: Arc::default(),
            refused: AtomicU64::new(0),
            connections_max: limits.lasting_max(),
            news: KeyNewsHub::new(classes, limits.memory.tracked),
            scripts: ScriptCache::default(),
            started: Instant::now(),
            started_ms: clock::wall_ms(),
            stats: Stats::default(),
            slow_log: SlowLog::default(),
            keyspace: Arc::default(),
            is_open: AtomicBool::new(false),
            refusal: watch::Sender::new(Some(Error::of("LOADING the node is starting"))),
        }
    }

    /// Opens the databases, and then does the work that no single connection has.
    pub(crate) async fn supervise(&self, service: &Service) -> Infallible {
        self.open(service).await;
        let news = NewsDesk { hub: &self.news, service };
        let upkeep = async {
            loop {
                service.node.channels().set_home(service.home());
                self.stats.measure_rate();
                sleep(HOME_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            never = news.run() => never,
            never = upkeep => never,
        }
    }

    /// Tries to open the databases until that succeeds.
    async fn open(&self, service: &Service) {
        let mut attempt_time = Duration::ZERO;
        loop {
            service.wait_for_turn_to_open(attempt_time).await;
            let began = Instant::now();
            let Err(error) = service.open_databases().await else { break };
            attempt_time = began.elapsed();
            let detail = &error.problem.detail;
            let is_loading = error.problem.status >= 500;
            let refusal = Some(format!("{} {detail}", if is_loading { "LOADING" } else { "ERR" }).into());
            if self.refusal.send_replace(refusal.clone()) != refusal && !is_loading {
                tracing::error!("cannot serve Redis: {detail}");
            }
            sleep(if is_loading { LOADING_CHECK_INTERVAL } else { REFUSED_CHECK_INTERVAL }).await;
        }
        self.is_open.store(true, Ordering::Relaxed);
        self.refusal.send_replace(None);
    }

    /// Checks that the databases are open.
    pub(super) fn check_open(&self) -> Result<(), Error> {
        if self.is_open.load(Ordering::Relaxed) {
            Ok(())
        } else {
            self.refusal.borrow().clone().map_or(Ok(()), Err)
        }
    }

    /// Waits a moment for the databases, so that a node that is just ready gives no error.
    pub(super) async fn wait_until_open(&self) {
        let mut refusal = self.refusal.subscribe();
        let _still_closed = timeout(OPENING_TIME_MAX, refusal.wait_for(Option::is_none)).await.is_err();
    }
}

//! Faults that were reported for other stores, replayed on real nodes. A comment like
//! `redis/redis#7105` names the report on GitHub. The steps are ours, and often go further.

mod caches;
mod commands;
mod events;
mod extremes;
mod jobs;
mod queues;
mod regions;

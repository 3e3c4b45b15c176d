//! The chaos benchmark: real nodes in three regions, faults, and a verdict.
//!
//! - [`run`]: the phases of a run, and the injection of each fault with its evidence;
//! - [`clients`]: the clients, and what they were answered;
//! - [`sites`]: the nodes in their regions;
//! - [`columns`], [`probes`] and [`promises`]: the consistency levels, their clients and rules;
//! - [`table`]: the levels side by side, as text, in the report and in the docs;
//! - [`compare`]: two versions under the same faults;
//! - [`drill`]: the second scenario, with planned maintenance in place of faults;
//! - [`companion`]: a further check beside either scenario;
//! - [`faults`]: the kinds of faults;
//! - [`figures`]: availability, latency and staleness from the requests;
//! - `judge`: the verdict;
//! - [`results`]: all results, as `results.json` has them;
//! - [`report`]: the results as a web page;
//! - `timeline`: the part of the page with each second of the run;
//! - `markup`: pieces of HTML for these;
//! - [`measure`]: latency, lag, traffic, filling and failover, each by itself;
//! - `threads`: polls and results of client threads.

pub mod clients;
pub mod columns;
pub mod companion;
pub mod compare;
pub mod drill;
pub mod faults;
pub mod figures;
mod judge;
pub mod measure;
pub mod probes;
pub mod promises;
mod markup;
pub mod report;
pub mod results;
pub mod run;
pub mod sites;
pub mod table;
mod threads;
mod timeline;

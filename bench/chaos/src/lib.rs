//! The chaos benchmark: real nodes in three regions, faults, and a verdict.
//!
//! - [`run`]: the phases of a run;
//! - [`clients`]: the clients, and what they were answered;
//! - [`sites`]: the nodes in their regions;
//! - [`columns`], [`probes`] and [`promises`]: the consistency levels, their clients and rules;
//! - `etcd`: the cluster for comparison;
//! - [`table`]: the levels side by side, as text, in the report and in the docs;
//! - [`compare`]: two versions under the same faults;
//! - [`faults`]: the faults, each with the evidence that it was there;
//! - [`figures`]: availability, latency and staleness from the requests;
//! - `judge`: the verdict;
//! - [`results`]: all results, as `results.json` has them;
//! - [`report`]: the results as a web page;
//! - `timeline`: the part of the page with each second of the run;
//! - `markup`: pieces of HTML for these;
//! - [`levels`]: how long requests take at each consistency level;
//! - [`lag`]: replication over long, lossy and narrow links;
//! - [`regions`]: the traffic and the delay between regions of several nodes;
//! - [`fill`]: the rates of catching up, joining and moving;
//! - [`failover`]: strong keys after a fault of their leader.

pub mod clients;
pub mod columns;
pub mod compare;
mod etcd;
pub mod failover;
pub mod faults;
pub mod figures;
pub mod fill;
mod judge;
pub mod lag;
pub mod levels;
pub mod probes;
pub mod promises;
mod markup;
pub mod regions;
pub mod report;
pub mod results;
pub mod run;
pub mod sites;
pub mod table;
mod timeline;

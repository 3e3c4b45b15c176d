//! The choice of *homes*: the nodes that run the Redis commands of a region, so that its clients
//! see one Redis. The server announces the facts, and does the waiting.

mod fitness;
mod view;
mod ranking;
mod takeover;
#[cfg(test)]
mod tests;

pub use fitness::{Fitness, ReachedNode};
pub use ranking::{HomeRanking, HomeScope, holders};
pub use takeover::Takeover;
pub use view::HomeView;

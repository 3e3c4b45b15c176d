//! The simulator and the model. They measure no time, so they run at the lowest priority.

mod model;
mod planted;
mod simulation;

// Replaces `malloc`, as in the server: the simulator runs faster.
use mimalloc as _;

//! The tests that take minutes. They are one program, so that they run side by side: the chaos
//! benchmark leaves half of the processor idle, and the simulator and the model, which measure no
//! time, use it.

mod chaos;
mod model;
mod simulation;

// Replaces `malloc`, as in the server: the simulator runs faster.
use mimalloc as _;

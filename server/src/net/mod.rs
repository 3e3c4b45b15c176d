//! Connections of clients and their limits, for all protocols.

pub(crate) mod budget;

//! The Redis protocol, on processes of the binary that ships.

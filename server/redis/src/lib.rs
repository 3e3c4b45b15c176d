//! The commands of Redis on Meridian's data, without input or output.

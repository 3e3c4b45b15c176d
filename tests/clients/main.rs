//! The rules of `docs/clients.md`, for the Rust client and for the built packages of Python and
//! JavaScript. `BUILT_PACKAGES` names the directory in which `tests/packages/run` has installed
//! them.

mod driver;
mod proxy;
mod routes;
mod lane;
mod table;
mod load;
mod carts;
mod previous;

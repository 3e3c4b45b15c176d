//! Strong keys, leases and queues as `docs/reference/http.md` describes them.

mod keys;
mod leases;
mod limits;
mod rights;
mod setup;
mod watches;

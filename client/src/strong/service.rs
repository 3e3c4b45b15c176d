//! Naming: the live instances of a service, as keys `service/instance` that are bound to leases.

use super::key::StrongKey;
use super::lease::{Lease, TTL_DEFAULT};
use super::mirror::Mirror;
use super::send::Target;
use crate::error::Error;
use crate::request::Method;
use crate::value::Value;
use std::time::Duration;

/// A service whose instances register themselves.
#[derive(Clone, Debug)]
pub struct Service {
    /// The prefix of the instances' keys.
    target: Target,
    ttl: Duration,
}

/// A registered instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Instance {
    /// The name, with `�` for bytes that are not UTF-8.
    pub name: String,
    /// The value, like an address.
    pub value: Value,
    /// The revision of the registration.
    pub revision: u64,
}

/// A stream of the lists of a service's instances.
#[derive(Debug)]
pub struct ServiceWatch {
    mirror: Mirror,
    prefix_bytes: usize,
}

impl Service {
    pub(super) fn new(mut target: Target) -> Service {
        target.key.push(b'/');
        Service { target, ttl: TTL_DEFAULT }
    }

    /// Sets how long a registration outlasts an instance that has died: from 1 s to 1 h, by
    /// default 15 s.
    pub fn ttl(self, ttl: Duration) -> Service {
        Service { ttl, ..self }
    }

    /// Registers an instance until the lease is dropped or [lost](Lease::lost). Replaces an
    /// instance with the same name, so a program that restarts need not wait. The guard of the
    /// replaced instance is then lost.
    ///
    /// # Errors
    /// The same as every call.
    pub async fn register(&self, name: &str, value: impl Into<Value>) -> Result<Lease, Error> {
        let target = self.target.with_key([&self.target.key, name.as_bytes()].concat());
        let put = StrongKey(target.clone()).put(value);
        let mut lease = Lease::grant(&target, self.ttl).await?;
        lease.during(target.request(Method::PUT).name(), put.lease(&lease).into_future()).await?;
        lease.guard_key();
        Ok(lease)
    }

    /// Reads the instances, in the order of their names.
    ///
    /// # Errors
    /// The same as every call.
    pub async fn list(&self) -> Result<Vec<Instance>, Error> {
        self.watch().next().await
    }

    /// Follows the changes of the instances.
    pub fn watch(&self) -> ServiceWatch {
        ServiceWatch { mirror: Mirror::of_prefix(self.target.clone()), prefix_bytes: self.target.key.len() }
    }
}

impl ServiceWatch {
    /// Returns all instances: at once the first time, and then after each change. If you drop the
    /// future, no change is lost.
    ///
    /// # Errors
    /// The same as [`Watch::next`](crate::Watch::next).
    pub async fn next(&mut self) -> Result<Vec<Instance>, Error> {
        let instances = self.mirror.next().await?.iter().map(|(key, read)| Instance {
            name: String::from_utf8_lossy(key.get(self.prefix_bytes..).unwrap_or_default()).into(),
            value: read.value.clone(),
            revision: read.revision,
        });
        Ok(instances.collect())
    }
}

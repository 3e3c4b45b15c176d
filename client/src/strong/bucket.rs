//! A strong bucket: the handles for its keys, locks, elections, services and queues.

use super::election::Election;
use super::key::StrongKey;
use super::lease::Lease;
use super::lock::Acquire;
use super::queue::Queue;
use super::send::Target;
use super::service::Service;
use super::transaction::Transaction;
use crate::contents::Deletion;
use crate::dispatch::Dispatcher;
use crate::error::Error;
use crate::list::Keys;
use crate::watch::Watch;
use meridian_api::kv;
use std::time::Duration;

/// A bucket whose keys are linearizable. Calls need a majority of the cluster's voters.
#[derive(Clone, Debug)]
pub struct Strong(Target);

impl Strong {
    pub(crate) fn new(dispatcher: Dispatcher, bucket: String) -> Strong {
        let timeout = dispatcher.settings().timeout;
        Strong(Target { dispatcher, bucket, key: Vec::new(), timeout })
    }

    /// Returns a key.
    pub fn key(&self, key: impl Into<Vec<u8>>) -> StrongKey {
        StrongKey(self.0.with_key(key))
    }

    /// Lists the keys in byte order, with their revisions.
    pub fn keys(&self) -> Keys {
        Keys::new(self.0.dispatcher.clone(), kv::bucket_path(&self.0.bucket))
    }

    /// Deletes all keys that begin with a prefix, in steps. An empty prefix is an error.
    pub fn delete_prefix(&self, prefix: impl Into<Vec<u8>>) -> Deletion {
        Deletion::new(&self.0.dispatcher, &self.0.bucket, Some(prefix.into()))
    }

    /// Deletes all keys of the bucket, in steps.
    pub fn delete_all(&self) -> Deletion {
        Deletion::new(&self.0.dispatcher, &self.0.bucket, None)
    }

    /// Watches the keys: returns every change once, in the order of the revisions.
    pub fn watch(&self) -> Watch {
        Watch::new(self.0.dispatcher.clone(), kv::watch_path(&self.0.bucket))
    }

    /// Begins a transaction.
    pub fn transaction(&self) -> Transaction {
        Transaction::new(self.0.clone())
    }

    /// Creates a lease with a time to live from 1 s to 1 h. It is valid in every strong bucket.
    ///
    /// # Errors
    /// The same as every call.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        Lease::grant(&self.0, ttl).await
    }

    /// Waits for the lock with this key.
    pub fn lock(&self, key: impl Into<Vec<u8>>) -> Acquire {
        Acquire::new(self.0.with_key(key))
    }

    /// Returns the election with this key.
    pub fn election(&self, key: impl Into<Vec<u8>>) -> Election {
        Election(self.0.with_key(key))
    }

    /// Returns the service whose instances are the keys below `name/`.
    pub fn service(&self, name: impl Into<Vec<u8>>) -> Service {
        Service::new(self.0.with_key(name))
    }

    /// Returns the queue whose items are the keys below `name/`.
    pub fn queue(&self, name: impl Into<Vec<u8>>) -> Queue {
        Queue::new(self.0.with_key(name))
    }
}

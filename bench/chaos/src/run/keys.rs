//! The keys that a fault writes into a bucket of its own, and that every node must list.

use anyhow::{Context as _, Result};
use meridian_harness::Cluster;
use std::collections::{BTreeMap, BTreeSet};

/// The keys that the faults of a run have left.
#[derive(Default)]
pub(super) struct ExpectedKeys {
    buckets: BTreeMap<String, BTreeSet<String>>,
    /// The differences between such keys and those that nodes have listed.
    wrong: Vec<String>,
}

impl ExpectedKeys {
    /// Records that at the end every node must list exactly these keys in a bucket.
    pub(super) fn expect(&mut self, bucket: &str, keys: BTreeSet<String>) {
        self.buckets.insert(bucket.into(), keys);
    }

    /// Records a violation if keys that were listed at some place are not the expected ones.
    pub(super) fn compare(&mut self, place: &str, listed: &BTreeSet<String>, keys: &BTreeSet<String>) {
        self.wrong.extend(difference(place, listed, keys));
    }

    /// Lists all buckets at all nodes. Returns a sentence for each violation of the run.
    pub(super) fn finish(mut self, cluster: &Cluster) -> Result<Vec<String>> {
        for (bucket, keys) in &self.buckets {
            for (index, node) in cluster.nodes.iter().enumerate() {
                let place = format!("{bucket} at {} in the end", node.name());
                self.wrong.extend(difference(&place, &list(cluster, index, bucket)?, keys));
            }
        }
        Ok(self.wrong)
    }
}

fn difference(place: &str, listed: &BTreeSet<String>, keys: &BTreeSet<String>) -> Option<String> {
    let example = listed.symmetric_difference(keys).next()?;
    let (missing, more) = (keys.difference(listed).count(), listed.difference(keys).count());
    Some(format!("{place}: {missing} keys are missing and {more} must not exist, like {example:?}"))
}

/// Lists the keys of a bucket at a node.
pub(super) fn list(cluster: &Cluster, node: usize, bucket: &str) -> Result<BTreeSet<String>> {
    let first = format!("/v1/kv/{bucket}?limit=1000");
    let mut keys = BTreeSet::new();
    let mut next = Some(first.clone());
    while let Some(path) = next {
        let page = cluster.request(node, "GET", &path, "")?.json();
        for entry in page["keys"].as_array().context("a page has no keys")? {
            keys.insert(entry["key"].as_str().context("an entry has no key")?.into());
        }
        next = page["next"].as_str().map(|cursor| format!("{first}&cursor={cursor}"));
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_missing_key_and_one_that_came_back_are_noticed() {
        let found = |listed| difference("here", &names(listed), &names(&["a"]));
        assert_eq!(found(&["a"]), None);
        assert!(found(&[]).is_some_and(|text| text.contains("1 keys are missing and 0")));
        assert!(found(&["a", "b"]).is_some_and(|text| text.contains("0 keys are missing and 1")));
    }
}

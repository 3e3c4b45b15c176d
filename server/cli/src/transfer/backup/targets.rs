//! The buckets that a restore writes, as its options name them.

use super::contents::{SavedBucket, unwritable};
use super::fill::{BucketTarget, Targets};
use super::verify::VerifiedBackup;
use crate::args::{flag, one};
use crate::{CliError, Environment};
use clap::ArgMatches;
use meridian_api::backup::TOKENS_PART;
use meridian_api::strong::is_strong;
use meridian_core::base::name::Bucket;
use std::collections::BTreeSet;

/// Asks before `--into` takes the keys of a placement out of it.
pub(super) fn confirm_leaving(
    matches: &ArgMatches,
    targets: &Targets,
    environment: &mut Environment<'_>,
) -> Result<(), CliError> {
    for (bucket, BucketTarget { bucket: into, .. }) in targets.iter().filter(|_| !flag(matches, "yes")) {
        let Some(name) = bucket.placement().filter(|name| into.placement() != Some(*name)) else { continue };
        let effect = format!("`{}` lies outside the placement `{name}`, so the keys leave it", into.as_str());
        if environment.terminal.is_none() {
            return Err(CliError::Usage(format!("{effect}. Use --yes, or a name that ends with `@{name}`")));
        }
        environment.confirm(&effect)?;
    }
    Ok(())
}

/// Returns the buckets to restore, each with its new name.
pub(super) fn targets(matches: &ArgMatches, backup: &VerifiedBackup) -> Result<Targets, String> {
    let saved = &backup.contents.buckets;
    let named: Vec<&Bucket> =
        matches.get_many("bucket").map_or_else(|| saved.keys().collect(), Iterator::collect);
    let into = one::<Bucket>(matches, "into");
    if into.is_some() && named.len() > 1 {
        return Err("--into takes one --bucket".into());
    }
    let mut targets = Targets::new();
    for bucket in named {
        let (name, target) = (bucket.as_str(), into.as_ref().unwrap_or(bucket));
        let missing = || {
            let earlier =
                if backup.files.manifest.series.is_some() { ", and an earlier --at may have it" } else { "" };
            format!("it has no bucket `{name}`: `meridian backup verify` lists its buckets{earlier}")
        };
        let SavedBucket { is_strong: was_strong, .. } = saved.get(bucket).ok_or_else(missing)?;
        if *was_strong != is_strong(target.as_str()) {
            let (kind, rule) = if *was_strong { ("strong", "begins") } else { ("merging", "does not begin") };
            return Err(format!(
                "`{name}` has {kind} keys: give it --bucket, and a name with --into that {rule} with `strong.`"
            ));
        }
        targets.insert(
            bucket.clone(),
            BucketTarget { bucket: target.clone(), sides: Vec::new(), live: BTreeSet::new() },
        );
    }
    if flag(matches, "with-tokens") && !backup.files.manifest.parts.iter().any(|part| part == TOKENS_PART) {
        return Err("it was made with --without-tokens".into());
    }
    match unwritable(saved.iter().filter(|(bucket, _)| targets.contains_key(bucket))) {
        Some(_) if flag(matches, "keep-conflicts") => with_sides(targets, backup),
        Some(values) if !flag(matches, "skip-conflicts") => Err(format!(
            "{values}: give --keep-conflicts to write them to buckets of their own, or --skip-conflicts to leave them out"
        )),
        _ => Ok(targets),
    }
}

/// Names the side buckets. None has the name of a bucket that is restored.
fn with_sides(mut targets: Targets, backup: &VerifiedBackup) -> Result<Targets, String> {
    let taken: BTreeSet<String> = targets.values().map(|target| target.bucket.as_str().into()).collect();
    for (bucket, target) in &mut targets {
        let SavedBucket { unwritable: 1.., layers, .. } = backup.contents.buckets[bucket] else { continue };
        let name = target.bucket.as_str();
        // The side buckets stay in the placement. Only queue databases have a colon.
        let (stem, placement) = name.split_at(name.find('@').unwrap_or(name.len()));
        let stem = stem.replace(':', "-");
        let names = (1..)
            .map(|number| format!("{stem}.conflict-{number}{placement}"))
            .filter(|name| !taken.contains(name));
        let sides = names.take(layers).map(|name| Bucket::new(&name)).collect::<Result<_, _>>();
        target.sides = sides
            .map_err(|_| format!("`{name}` is too long for --keep-conflicts: give it --bucket and --into"))?;
    }
    Ok(targets)
}

//! `meridian restore`: checks a backup and the cluster, and then writes the one into the other.
//!
//! Each key replaces the one that exists. Before the first write the holders of each shard exchange
//! what they have. So a restore also replaces what an earlier attempt has left on any of them.

use super::contents::{SavedBucket, unwritable};
use super::fill::{BucketTarget, RestoreSummary, Targets, fill};
use super::place::{self, BackupPlace};
use super::save::{level_argument, level_query};
use super::verify::VerifiedBackup;
use crate::args::{bucket, flag, one};
use crate::terminal::{Format, escape_bytes, escape_line};
use crate::transfer::background::unless_interrupted;
use crate::transfer::limits::NodeLimits;
use crate::{CliError, Environment, admin};
use clap::{Arg, ArgAction, ArgMatches, Command};
use meridian_api::backup::{
    RAISE, RESTORE_REDIS, RESTORE_TOKEN, Raised, RestoredToken, SETTLE, Settled, TOKENS_PART,
};
use meridian_api::kv::policy_path;
use meridian_api::strong::is_strong;
use meridian_api::token::TOKENS;
use meridian_client::{Client, Code, Method, Request};
use meridian_core::base::name::Bucket;
use meridian_core::base::placement_name::PlacementName;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Maximum time for the holders to exchange what they have. Then the restore fails.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(600);
/// Maximum number of buckets that the question names.
const NAMED_MAX: usize = 5;

/// A restore whose backup is verified.
struct Restore<'a> {
    matches: &'a ArgMatches,
    backup: &'a VerifiedBackup,
    targets: Targets,
    client: Client,
}

/// Returns the command-line definition.
pub(crate) fn command() -> Command {
    let set = |name, help| Arg::new(name).long(name).help(help).action(ArgAction::SetTrue);
    let name = |id, help| Arg::new(id).long(id).value_name("NAME").help(help).value_parser(bucket);
    let command = Command::new("restore").about("Writes a backup, or some of its buckets, into a cluster");
    let command =
        command.args(place::arguments(Arg::new("PLACE").long("from").help("Folder of the backup"))).args([
            name("bucket", "Restore only this bucket; repeat it for more").action(ArgAction::Append),
            name("into", "Give the bucket this name").requires("bucket"),
            set(
                "with-tokens",
                "Restore the access tokens too, including those that were revoked after the backup",
            ),
            set("keep-conflicts", "Restore the first type of a key or field that has several, and write all its types to the buckets NAME.conflict-1, -2, …"),
            set("skip-conflicts", "Restore only the first type of a key or field that has several").conflicts_with("keep-conflicts"),
            set("yes", "Do not ask before keys are replaced").short('y'),
            level_argument("Nodes that must have the keys at the end; all needs every data node to be up"),
        ]);
    admin::with_arguments(command).after_help(
        "Examples:\n  \
         meridian restore --from backups/monday\n  \
         meridian restore --from s3://shop-backups/meridian/monday --bucket users --into users-monday\n\n\
         The whole backup is checked before anything is written. A key that exists is replaced.",
    )
}

/// Runs the command.
pub(crate) async fn run(matches: &ArgMatches, mut environment: Environment<'_>) -> Result<(), CliError> {
    let place = BackupPlace::of(matches)?;
    let name = escape_line(&place.name);
    let refused = |cause: String| {
        CliError::Failed(format!("cannot restore {name}: {}. Nothing was written", escape_line(&cause)))
    };
    let access = admin::access(matches, &environment).await?;
    let client = access.client(matches, &environment)?;
    // The cluster's time tells which keys have expired. A bad backup is named even if no node
    // answers.
    let asked = NodeLimits::ask(&access.client(matches, &environment)?).await;
    let backup = VerifiedBackup::read(place).await.map_err(refused)?;
    let targets = targets(matches, &backup).map_err(refused)?;
    confirm_leaving(matches, &targets, &mut environment)?;
    asked.map_err(|error| refused(error.to_string()))?;
    let mut restore = Restore { matches, backup: &backup, targets, client };
    let filled = restore.check_cluster().await.map_err(|error| refused(error.to_string()))?;
    if !filled.is_empty() && !flag(matches, "yes") {
        let effect =
            format!("The keys of the backup replace those with the same names in {}", filled.join(", "));
        if environment.terminal.is_none() {
            return Err(CliError::Usage(format!(
                "{effect}. Confirm that with --yes, or use --bucket with --into"
            )));
        }
        environment.confirm(&effect)?;
    }
    restore.settle().await.map_err(|error| refused(error.to_string()))?;
    for (bucket, target) in &mut restore.targets {
        let live = backup.contents.buckets[bucket].conflicts.find_live(&restore.client, &target.bucket).await;
        target.live = live.map_err(|error| refused(error.to_string()))?;
    }
    restore.open_databases().await.map_err(|error| refused(error.to_string()))?;
    // The writer's client runs on another thread, and waits for a node that restarts.
    let summary = unless_interrupted(restore.write(access.patient_client(matches, &environment)?)).await.map_err(|error| {
        CliError::Failed(format!(
            "the restore of {name} is incomplete: {error}. Keys may be missing until you repeat it with --yes"
        ))
    })?;
    let text = match environment.format(matches) {
        Format::Json => serde_json::to_string(&summary).expect("it is plain data"),
        Format::Text(_) => summary.text(),
    };
    environment.write(text + "\n").map(drop)
}

/// Asks before `--into` takes the keys of a placement out of it.
fn confirm_leaving(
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
fn targets(matches: &ArgMatches, backup: &VerifiedBackup) -> Result<Targets, String> {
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
        let missing = || format!("it has no bucket `{name}`: `meridian backup verify` lists its buckets");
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
    if flag(matches, "with-tokens") && !backup.manifest.parts.iter().any(|part| part == TOKENS_PART) {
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

impl Restore<'_> {
    /// Checks that the cluster can take the backup. Returns the first buckets that have keys.
    async fn check_cluster(&self) -> Result<Vec<String>, CliError> {
        if self.revision().is_some() {
            let listed = self.client.bucket("strong.restore").keys().page_size(1).next().await;
            listed.map_err(|error| match error.code() {
                Some(Code::NotAvailable) => CliError::Failed(
                    "its cluster had strong keys: run `meridian cluster enable-strong` first".into(),
                ),
                _ => error.into(),
            })?;
        }
        if self.has_tokens() {
            self.client.send(Request::new(Method::GET, TOKENS)).await?;
        }
        self.check_limits(&NodeLimits::ask(&self.client).await?).map_err(CliError::Failed)?;
        let mut filled = Vec::new();
        let buckets =
            self.targets.values().flat_map(|target| [&target.bucket].into_iter().chain(&target.sides));
        for target in buckets.map(Bucket::as_str) {
            if self.client.bucket(target).keys().page_size(1).next().await?.is_some() {
                filled.push(if filled.len() < NAMED_MAX { target } else { "further buckets" }.into());
            }
            if filled.len() > NAMED_MAX {
                break;
            }
        }
        Ok(filled)
    }

    fn check_limits(&self, limits: &NodeLimits) -> Result<(), String> {
        let saved = self.targets.keys().map(|bucket| (bucket, &self.backup.contents.buckets[bucket]));
        let longest =
            saved.clone().filter_map(|(bucket, saved)| Some((saved.longest.as_ref()?, bucket))).max();
        if let Some(((bytes, key), bucket)) = longest {
            let name = format!("`{}` in the bucket {}", escape_bytes(key.as_bytes()), bucket.as_str());
            limits.check_value(*bytes).map_err(|cause| format!("{name}: {cause}"))?;
        }
        let strong = saved.filter(|(_, saved)| saved.is_strong).map(|(bucket, saved)| {
            saved.strong_bytes + saved.keys * self.targets[bucket].bucket.as_str().len() as u64
        });
        limits.check_room(strong.sum())
    }

    /// Lets the cluster serve Redis if the backup's did, unless only other buckets are restored.
    async fn open_databases(&self) -> Result<(), CliError> {
        let is_needed = !self.matches.contains_id("bucket")
            || self.targets.values().any(|it| it.bucket.database().is_some());
        if self.backup.contents.has_databases && is_needed {
            self.client.send(Request::new(Method::POST, RESTORE_REDIS).repeatable(true)).await?;
        }
        Ok(())
    }

    async fn write(&self, writing: Client) -> Result<RestoreSummary, CliError> {
        let mut revision = None;
        if let Some(saved) = self.revision() {
            let raised: Raised = self.post(format!("{RAISE}?above={saved}"), String::new()).await?;
            revision = Some(raised.revision);
        }
        let timeout = one::<Duration>(self.matches, "timeout").expect("it has a default");
        let limits = NodeLimits::ask_aside(&self.client).await?;
        let mut summary =
            RestoreSummary { revision, ..fill(self.backup, &self.targets, writing, timeout, &limits).await? };
        // Keys are written faster into a bucket without a policy.
        for (bucket, BucketTarget { bucket: target, .. }) in &self.targets {
            let Some(policy) = &self.backup.contents.buckets[bucket].policy else { continue };
            let request = Request::new(Method::PUT, policy_path(target.as_str())).body(policy.to_string());
            match self.client.send(request).await {
                Ok(_) => summary.policies += 1,
                Err(error) if error.code() == Some(Code::BucketInvalid) && target.database().is_some() => {
                    eprintln!(
                        "meridian: the policy of `{}` is left out: it is a database of Redis",
                        target.as_str()
                    );
                }
                Err(error) => return Err(error.into()),
            }
        }
        if self.has_tokens() {
            summary.tokens = self.write_tokens().await?;
        }
        summary.skipped_tokens = self.backup.contents.tokens.len() as u64 - summary.tokens;
        self.settle().await.map(|()| summary)
    }

    /// Returns the number of tokens that the cluster has afterwards.
    async fn write_tokens(&self) -> Result<u64, CliError> {
        let mut names = Vec::new();
        for token in &self.backup.contents.tokens {
            match self.post(RESTORE_TOKEN.into(), token.to_string()).await? {
                RestoredToken { name, skipped: None, .. } => names.push(name),
                RestoredToken { name, skipped: Some(reason), .. } => {
                    eprintln!(
                        "meridian: {}",
                        escape_line(&format!("the token `{name}` is left out: {reason}"))
                    );
                }
            }
        }
        if !names.is_empty() {
            let (began, names) = (&self.backup.manifest.began, names.join(", "));
            let warning = format!("these tokens are valid, even if they were revoked after {began}: {names}");
            eprintln!(
                "meridian: warning: {}. Repeat such revocations with `meridian token revoke`",
                escape_line(&warning)
            );
        }
        Ok(names.len() as u64)
    }

    /// Waits until the holders of each shard have what any of them has now.
    async fn settle(&self) -> Result<(), CliError> {
        let placements: BTreeSet<_> = self.targets.values().map(|target| target.bucket.placement()).collect();
        for placement in placements {
            self.settle_in(placement).await?;
        }
        Ok(())
    }

    async fn settle_in(&self, placement: Option<PlacementName>) -> Result<(), CliError> {
        let began = Instant::now();
        let placement = placement.map(|name| format!("&placement={name}")).unwrap_or_default();
        let request = Request::new(Method::POST, format!("{SETTLE}{}{placement}", level_query(self.matches)))
            .repeatable(true);
        while began.elapsed() < SETTLE_TIME_MAX {
            let answer = self.client.send(request.clone()).await.map_err(|error| match error.code() {
                Some(Code::LevelUnreachable) => CliError::Failed(format!(
                    "{}. With a lower --consistency, a counter may add what only an absent node has",
                    CliError::from(error)
                )),
                _ => error.into(),
            })?;
            if parsed::<Settled>(&answer.body)?.settled {
                return Ok(());
            }
        }
        Err(CliError::Failed(
            "the nodes do not catch up with each other: see `meridian cluster status`".into(),
        ))
    }

    async fn post<T: DeserializeOwned>(&self, path: String, body: String) -> Result<T, CliError> {
        parsed(&self.client.send(Request::new(Method::POST, path).body(body).repeatable(true)).await?.body)
    }

    /// Returns the revision of the backup, if fencing tokens must go on above it. A cluster that
    /// only has locks has issued tokens, although it may have no strong key.
    fn revision(&self) -> Option<u64> {
        let is_needed = !self.matches.contains_id("bucket")
            || self.targets.values().any(|it| is_strong(it.bucket.as_str()));
        self.backup.contents.revision.filter(|_| is_needed)
    }

    fn has_tokens(&self) -> bool {
        flag(self.matches, "with-tokens") && !self.backup.contents.tokens.is_empty()
    }
}

fn parsed<T: DeserializeOwned>(body: &[u8]) -> Result<T, CliError> {
    serde_json::from_slice(body).map_err(|_| CliError::unexpected_response())
}

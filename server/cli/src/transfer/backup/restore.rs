//! `meridian restore`: checks a backup and the cluster, and then writes the one into the other.
//!
//! Each key replaces the one that exists. Before the first write the holders of each shard exchange
//! what they have. So a restore also replaces what an earlier attempt has left on any of them.

use super::fill::{BucketTarget, Targets, fill};
use super::outcome::RestoreSummary;
use super::place::{self, BackupPlace};
use super::save::{level_argument, level_query};
use super::targets::{confirm_leaving, targets};
use super::verify::VerifiedBackup;
use super::{choice, key};
use crate::args::{bucket, flag, one};
use crate::terminal::{Format, escape_bytes, escape_line};
use crate::transfer::background::{logged, progress, unless_interrupted};
use crate::transfer::limits::NodeLimits;
use crate::transfer::writer::KeyWriter;
use crate::{CliError, Environment, admin};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use meridian_api::backup::{RAISE, RESTORE_REDIS, RESTORE_TOKEN, Raised, RestoredToken, SETTLE, Settled};
use meridian_api::kv::policy_path;
use meridian_api::strong::is_strong;
use meridian_api::token::TOKENS;
use meridian_client::{Client, Code, Method, Request};
use meridian_core::base::name::Bucket;
use meridian_core::base::placement_name::PlacementName;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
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
        command.args(place::arguments(Arg::new("PLACE").long("from").help("Folder of the backup; with --at, the folder of all backups"))).args([
            name("bucket", "Restore only this bucket; repeat it for more").action(ArgAction::Append),
            name("into", "Give the bucket this name").requires("bucket"),
            Arg::new("prefix").long("prefix").value_name("KEY").allow_hyphen_values(true).requires("bucket").value_parser(value_parser!(OsString)).help("Restore only keys that start with KEY, and no policy"),
            set("only-missing", "Leave the keys and policies alone that exist"),
            set("dry-run", "Write nothing, and say which keys would be created and replaced"),
            key::argument("Key of an encrypted backup"),
            set(
                "with-tokens",
                "Restore the access tokens too, including those that were revoked after the backup",
            ),
            set("keep-conflicts", "Restore the first type of a key or field that has several, and write all its types to the buckets NAME.conflict-1, -2, …"),
            set("skip-conflicts", "Restore only the first type of a key or field that has several").conflicts_with("keep-conflicts"),
            set("yes", "Do not ask before keys are replaced").short('y'),
            level_argument("Nodes that must have the keys at the end; all needs every data node to be up"),
        ]);
    admin::with_arguments(command.args(choice::arguments())).after_help(
        "Examples:\n  \
         meridian restore --from backups/monday\n  \
         meridian restore --from backups --at '10m ago' --bucket users --only-missing\n  \
         meridian restore --from s3://shop-backups/meridian/monday --bucket users --into users-monday\n\n\
         The whole backup is checked before anything is written. A key that exists is replaced, unless you give --only-missing.",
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
    let backup = read(matches, place).await.map_err(refused)?;
    let targets = targets(matches, &backup).map_err(refused)?;
    let is_dry = flag(matches, "dry-run");
    if !is_dry {
        confirm_leaving(matches, &targets, &mut environment)?;
    }
    asked.map_err(|error| refused(error.to_string()))?;
    let mut restore = Restore { matches, backup: &backup, targets, client };
    let filled = restore.check_cluster().await.map_err(|error| refused(error.to_string()))?;
    if !filled.is_empty() && !is_dry && !flag(matches, "yes") && !flag(matches, "only-missing") {
        let effect =
            format!("The keys of the backup replace those with the same names in {}", filled.join(", "));
        if environment.terminal.is_none() {
            return Err(CliError::Usage(format!(
                "{effect}. Confirm that with --yes, or use --only-missing, or --bucket with --into"
            )));
        }
        environment.confirm(&effect)?;
    }
    if !is_dry {
        restore.settle().await.map_err(|error| refused(error.to_string()))?;
    }
    for (bucket, target) in &mut restore.targets {
        let live = backup.contents.buckets[bucket].conflicts.find_live(&restore.client, &target.bucket).await;
        target.live = live.map_err(|error| refused(error.to_string()))?;
    }
    let summary = if is_dry {
        restore.rehearse().await.map_err(|error| refused(error.to_string()))?
    } else {
        restore.open_databases().await.map_err(|error| refused(error.to_string()))?;
        // The writer's client runs on another thread, and waits for a node that restarts.
        let clients =
            [access.patient_client(matches, &environment)?, access.patient_client(matches, &environment)?];
        let mut writer = None;
        let written = unless_interrupted(restore.write(clients, &mut writer)).await;
        written.map_err(|error| {
            CliError::Failed(format!(
                "the restore of {name} is incomplete: {error}. {}",
                advice(matches, writer)
            ))
        })?
    };
    let text = match environment.format(matches) {
        Format::Json => serde_json::to_string(&summary).expect("it is plain data"),
        Format::Text(_) => summary.text(),
    };
    environment.write(text + "\n").map(drop)
}

/// Finds and checks the backup that the options name, and says which it is if that is not plain.
async fn read(matches: &ArgMatches, place: BackupPlace) -> Result<VerifiedBackup, String> {
    let files = choice::of(matches, place).await?;
    if files.manifest.chain.is_some() || matches.contains_id("at") {
        let (began, kind) = match files.increments.last() {
            Some(last) => (&last.began, format!("increment {} in", last.number)),
            None => (&files.manifest.began, "the full one in".into()),
        };
        eprintln!(
            "meridian: {}",
            escape_line(&format!("using the backup of {began}: {kind} {}", files.place.name))
        );
    }
    let prefix = one::<OsString>(matches, "prefix").unwrap_or_default().into_vec();
    let (has_prefix, has_increments) = (!prefix.is_empty(), !files.increments.is_empty());
    let backup =
        VerifiedBackup::of(files, prefix, &logged(progress("checked", None))).await.map_err(|cause| {
            let is_of_increment = has_increments && cause.starts_with("increment-");
            cause + if is_of_increment { ". An --at before the time in its name does without it" } else { "" }
        })?;
    let has_keys = |bucket| backup.contents.buckets.get(bucket).is_none_or(|saved| saved.keys > 0);
    if has_prefix && !matches.get_many::<Bucket>("bucket").into_iter().flatten().any(has_keys) {
        return Err(
            "no key of the bucket begins with --prefix, which must not repeat the bucket's name".into()
        );
    }
    Ok(backup)
}

/// Returns what to do after a restore has broken off.
fn advice(matches: &ArgMatches, writer: Option<KeyWriter>) -> String {
    if !flag(matches, "only-missing") {
        return "Keys may be missing until you repeat it with --yes".into();
    }
    match writer.as_ref().map(KeyWriter::divided_keys) {
        None | Some([]) => "Keys may be missing until you repeat it".into(),
        Some(keys) => escape_line(&format!(
            "Delete {}, which may be incomplete, and then repeat it",
            keys.join(" and ")
        )),
    }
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

    /// Returns a summary that counts what the options ask for.
    fn summary(&self) -> RestoreSummary {
        let is_chosen = self.backup.files.manifest.chain.is_some() || self.matches.contains_id("at");
        RestoreSummary {
            backup: is_chosen.then(|| self.backup.files.began().into()),
            skipped_existing: flag(self.matches, "only-missing").then_some(0),
            dry_run: flag(self.matches, "dry-run").then(BTreeMap::new),
            ..RestoreSummary::default()
        }
    }

    /// Returns the policies to restore, each with its bucket.
    async fn policies(&self) -> Result<Vec<(&Bucket, &RawValue)>, CliError> {
        let mut policies = Vec::new();
        for (bucket, BucketTarget { bucket: target, .. }) in &self.targets {
            let Some(policy) = &self.backup.contents.buckets[bucket].policy else { continue };
            let stays = self.matches.contains_id("prefix")
                || flag(self.matches, "only-missing")
                    && self.client.bucket(target.as_str()).policy().await?.is_some();
            if !stays {
                policies.push((target, &**policy));
            }
        }
        Ok(policies)
    }

    /// Counts what [`Restore::write`] would write.
    async fn rehearse(&self) -> Result<RestoreSummary, CliError> {
        let (mut summary, tokens) = (self.summary(), self.backup.contents.tokens.len() as u64);
        fill(self.backup, &self.targets, &self.client, None, &mut summary).await?;
        summary.policies = self.policies().await?.len() as u64;
        summary.tokens = if self.has_tokens() { tokens } else { 0 };
        summary.skipped_tokens = tokens - summary.tokens;
        Ok(summary)
    }

    /// Writes everything. `writer` outlasts an interruption.
    async fn write(
        &self,
        [reading, writing]: [Client; 2],
        writer: &mut Option<KeyWriter>,
    ) -> Result<RestoreSummary, CliError> {
        let mut summary = self.summary();
        if let Some(saved) = self.revision() {
            let raised: Raised = self.post(format!("{RAISE}?above={saved}"), String::new()).await?;
            summary.revision = Some(raised.revision);
        }
        if let Some(BucketTarget { bucket, .. }) = self.targets.values().next() {
            let timeout = one::<Duration>(self.matches, "timeout").expect("it has a default");
            let writer = writer.insert(KeyWriter::open(writing, bucket.clone(), timeout, true).await?);
            fill(self.backup, &self.targets, &reading, Some(writer), &mut summary).await?;
        }
        // Keys are written faster into a bucket without a policy.
        for (target, policy) in self.policies().await? {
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
            let (began, names) = (self.backup.files.began(), names.join(", "));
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

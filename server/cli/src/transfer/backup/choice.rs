//! The option `--at`: finds the newest backup or increment that has no write after a time.

use super::increment::IncrementName;
use super::list::{self, ListedFolder};
use super::manifest::NO_BACKUP;
use super::merge::BackupFiles;
use super::moment;
use super::place::BackupPlace;
use super::summary::{BackupSummary, lacks_writes};
use crate::args::one;
use crate::placements;
use clap::{Arg, ArgMatches};
use meridian_api::placements::NO_PLACEMENT;
use meridian_core::base::name::Bucket;
use time::UtcDateTime;

/// A full backup, or one with some of its increments.
struct RestorePoint<'a> {
    began: UtcDateTime,
    folder: &'a ListedFolder,
    /// The number of the folder's increments that belong to it.
    increments: usize,
}

/// Returns the options that choose a backup.
pub(super) fn arguments() -> [Arg; 2] {
    let at = Arg::new("at").long("at").value_name("TIME").value_parser(moment::parse_argument);
    [
        at.help("Take the last backup or increment before this time, like `10m ago` or 2027-01-05T14:30:00Z"),
        placements::argument("With --at, take a backup of this placement").requires("at"),
    ]
}

/// Returns the files of the backup that the options name. Warns if an earlier one has more writes.
pub(super) async fn of(matches: &ArgMatches, place: BackupPlace) -> Result<BackupFiles, String> {
    if let Some(at) = one(matches, "at") {
        let of_bucket = one::<Bucket>(matches, "bucket").and_then(|bucket| bucket.placement());
        let placement = one::<String>(matches, "placement").or(of_bucket.map(|name| name.to_string()));
        return find(place, at, placement.as_deref()).await;
    }
    let files = BackupFiles::open(place).await.map_err(|cause| {
        let advice = if cause.ends_with(NO_BACKUP) { ". For a folder of backups, add --at now" } else { "" };
        cause + advice
    })?;
    if !files.increments.is_empty() {
        warn(files.summary().await?.and_then(|summary| summary.behind));
    }
    Ok(files)
}

fn warn(behind: Option<String>) {
    if let Some(began) = behind {
        eprintln!("meridian: warning: {}. Give that time to --at to use it", lacks_writes(&began));
    }
}

/// Returns the files to restore, from a folder of backups or from one of them. `placement` tells
/// which backups count if the folder has those of several.
async fn find(root: BackupPlace, at: UtcDateTime, placement: Option<&str>) -> Result<BackupFiles, String> {
    root.check()?;
    let mut folders = list::folders(&root).await.map_err(|error| error.to_string())?;
    folders.push(ListedFolder::read(String::new(), root).await);
    let mut points = Vec::from_iter(folders.iter().flat_map(points_of));
    let placement_of = |point: &RestorePoint<'_>| {
        let manifest = point.folder.manifest.as_ref().ok()?;
        Some(manifest.placement.clone().filter(|name| name != NO_PLACEMENT))
    };
    let placements = Vec::from_iter(points.iter().filter_map(placement_of));
    if placement.is_some() || placements.iter().any(|other| *other != placements[0]) {
        points.retain(|point| placement_of(point).is_none_or(|own| own.as_deref() == placement));
    }
    points.sort_by_key(|point| point.began);
    if let Some(last) = points.last().filter(|last| last.began > at.max(UtcDateTime::now())) {
        let began = moment::format(last.began);
        eprintln!(
            "meridian: warning: the backup of {began} is dated in the future. Give that time to --at to use it"
        );
    }
    let none = match (points.first(), placement) {
        (Some(first), _) => format!(
            "its first backup began at {}, and none ended by {}",
            moment::format(first.began),
            moment::format(at)
        ),
        (None, Some(name)) => format!("it has no complete backup of the placement {name}"),
        (None, None) if placements.is_empty() => "it has no complete backup".into(),
        (None, None) => "it has only backups of placements: name one with --placement".into(),
    };
    for (index, point) in points.iter().enumerate().rev().filter(|(_, point)| point.began <= at) {
        let named = |cause| format!("{}: {cause}", point.folder.place.name);
        let files = point.open().await.map_err(named)?;
        point.check_choice(&points, at)?;
        let summary = files.summary().await.map_err(named)?.unwrap_or_default();
        // A backup that was still running may have the mistake, unless the user names its own time.
        if point.began == at || summary.ended_ms <= moment::to_ms(at) {
            let earlier = points[..index].iter().rfind(|other| other.folder.name != point.folder.name);
            warn(summary.behind.clone().or(ahead_of(earlier, &summary).await));
            return Ok(files);
        }
    }
    Err(none)
}

/// Returns the times to which one can return with a folder. A chain that has lost its description
/// counts too, so that it is refused and not passed over.
fn points_of(folder: &ListedFolder) -> Vec<RestorePoint<'_>> {
    let full = folder.manifest.as_ref().ok().map(|manifest| (0, &manifest.began));
    let times = full.into_iter().chain((1..).zip(folder.increments.iter().map(|name| &name.began)));
    // An increment is newer than the one before, also if the clock was set back in between.
    let mut latest = UtcDateTime::MIN;
    let point = |(increments, began): (usize, &String)| {
        latest = latest.max(moment::parse_date(began)?);
        Some(RestorePoint { began: latest, folder, increments })
    };
    times.filter_map(point).collect()
}

/// Returns the time of an earlier backup, if it has writes that a summary lacks. One that cannot be
/// read is no alternative.
async fn ahead_of(earlier: Option<&RestorePoint<'_>>, summary: &BackupSummary) -> Option<String> {
    let files = earlier?.open().await.ok()?;
    let other = files.summary().await.ok()??;
    let is_ahead = files.manifest.parts.iter().any(|part| summary.includes(&other, part) == Some(false));
    is_ahead.then(|| other.behind.unwrap_or(files.began().into()))
}

impl RestorePoint<'_> {
    async fn open(&self) -> Result<BackupFiles, String> {
        let files = BackupFiles::open(self.folder.place.reopened()).await?;
        Ok(BackupFiles { increments: self.folder.increments[..self.increments].to_vec(), ..files })
    }

    /// Checks that no other backup may be the one that the user means.
    fn check_choice(&self, points: &[RestorePoint<'_>], at: UtcDateTime) -> Result<(), String> {
        let (name, all) = (&self.folder.place.name, &self.folder.increments);
        let gap = IncrementName::first_gap(&all[..all.len().min(self.increments + 1)]);
        if let Some(number) = gap.filter(|_| self.began != at) {
            return Err(format!(
                "{name}: increment {number} is missing. `meridian backup list` shows the times before it"
            ));
        }
        // A cluster that replaces another one goes on in its folder. Two that run side by side take
        // turns.
        let Some(own) = self.folder.manifest.as_ref().ok().filter(|it| it.series.is_some()) else {
            return Ok(());
        };
        let is_own = |point: &RestorePoint<'_>| {
            let manifest = point.folder.manifest.as_ref().ok().filter(|it| it.series.is_some());
            manifest.map(|other| other.has_source_of(own))
        };
        let last = points.iter().rposition(|point| is_own(point) == Some(true)).unwrap_or(0);
        let mut between = points[..last].iter().skip_while(|point| is_own(point) != Some(true));
        match between.find(|point| is_own(point) == Some(false)) {
            Some(other) => Err(format!(
                "{name} and {} are backups of different clusters: give --from the folder of one",
                other.folder.place.name
            )),
            None => Ok(()),
        }
    }
}

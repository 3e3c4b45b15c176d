//! The metrics of scheduled backups. Each place has its own, so that no schedule hides another.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Mutex, PoisonError};

/// Maximum number of places. Beyond it, the one that is due last is forgotten.
const PLACES_MAX: usize = 32;
/// Maximum number of characters of a place. The beginning of a longer one is left out.
const PLACE_CHARS_MAX: usize = 200;
const GAUGES: [(&str, &str); 2] = [
    (
        "meridian_backup_time_seconds",
        "End of the newest scheduled backup through this node, in seconds since 1970; otherwise 0",
    ),
    (
        "meridian_backup_due_seconds",
        "Time at which that backup is two intervals old, in seconds since 1970; 0 without a schedule",
    ),
];

/// The values of [`GAUGES`], by the label of the place.
#[derive(Default)]
pub(crate) struct BackupTimes(Mutex<BTreeMap<String, [u64; 2]>>);

impl BackupTimes {
    /// Sets the time of a place's newest backup, and the time at which it is too old.
    pub(crate) fn set(&self, place: &str, made_s: u64, due_s: u64) {
        let shown = place.chars().skip(place.chars().count().saturating_sub(PLACE_CHARS_MAX));
        let label = shown.map(|it| if it.is_control() || "\"\\".contains(it) { '_' } else { it }).collect();
        let mut places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if places.len() == PLACES_MAX && !places.contains_key(&label) {
            let last = places.iter().max_by_key(|(_, [_, due_s])| *due_s).map(|(label, _)| label.clone());
            places.retain(|label, _| Some(label) != last.as_ref());
        }
        places.insert(label, [made_s, due_s]);
    }

    /// Returns the metrics as text.
    pub(super) fn render(&self) -> String {
        let places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut text = String::new();
        for (at, (name, help)) in GAUGES.into_iter().enumerate() {
            let mut lines = vec![format!("# HELP {name} {help}"), format!("# TYPE {name} gauge")];
            lines.extend(
                places.iter().map(|(place, times)| format!("{name}{{place=\"{place}\"}} {}", times[at])),
            );
            lines.extend(places.is_empty().then(|| format!("{name} 0")));
            writeln!(text, "{}", lines.join("\n")).expect("a string takes any text");
        }
        text
    }
}

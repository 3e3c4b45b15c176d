//! The run second by second, as a drawing: the requests of each region, and the age of reads.

use super::markup::escape;
use super::results::{Phase, Results, Second, duration};

/// The left and right end of the time axis. The drawing is 1000 units wide.
const LEFT: f64 = 64.0;
const RIGHT: f64 = 996.0;
/// The top of the first region's bars, their height, and the distance to the next region's.
const TOP: f64 = 26.0;
const BAR: f64 = 24.0;
const PITCH: f64 = 34.0;
/// The height of the chart with the age of reads.
const AGES: f64 = 120.0;
/// The lowest age on the logarithmic scale. Lower ages are drawn there.
const AGE_MIN_MS: f64 = 10.0;
/// Number of line styles in `report.css`.
const LINES: usize = 3;

/// Returns the section of the report with the drawing and its legend.
pub(super) fn section(results: &Results) -> String {
    let regions = || results.regions.iter().enumerate();
    let line = |(index, region): (usize, &String)| {
        let (style, region) = (index % LINES, escape(region));
        format!(
            r#"<span><svg width="34" height="10"><path class="age line-{style}" d="M0 5H34"/></svg> {region}</span> "#
        )
    };
    let scales = Scales::new(results);
    format!(
        r#"<section>
<h2>Second by second</h2>
<p>Each bar shows the requests of one second in one region. The grey bands are the faults of the table.
<p class="legend"><span><svg width="12" height="12"><path class="ok" d="M1 1h10v10h-10z"/></svg> answered</span>
<span><svg width="12" height="12"><path class="refused" d="M1 1h10v10h-10z"/></svg> refused: not applied</span>
<span><svg width="12" height="12"><path class="unknown" d="M1 1h10v10h-10z"/></svg> no answer: outcome unknown</span>
<div class="wide" tabindex="0"><svg viewBox="0 0 1000 {height}" role="img" aria-label="Requests and age of reads">
<pattern id="hatch" width="4" height="4" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><path d="M1 0V4"/></pattern>
{bands}{axes}<text x="{LEFT}" y="{title}">Age of what was read from other regions</text>
{bars}{ages}</svg></div>
<p class="legend">{lines}
</section>
"#,
        height = scales.bottom + 24.0,
        bands = results.phases.iter().enumerate().skip(1).map(|phase| scales.band(phase)).collect::<String>(),
        axes = scales.axes(),
        title = scales.bottom - AGES - 10.0,
        bars = regions().map(|(index, region)| scales.bars(results, index, region)).collect::<String>(),
        ages = regions().map(|(index, region)| scales.ages(results, index, region)).collect::<String>(),
        lines = regions().map(line).collect::<String>(),
    )
}

/// The scales of a drawing.
struct Scales {
    /// Duration of the run.
    seconds: u64,
    /// The bottom of the chart with the age of reads.
    bottom: f64,
    /// Number of powers of ten on the scale of ages.
    decades: f64,
}

impl Scales {
    fn new(results: &Results) -> Self {
        let age_max = results.timeline.iter().filter_map(|second| second.age_max_ms).fold(1000.0, f64::max);
        Self {
            seconds: results.timeline.iter().map(|second| second.at_s + 1).max().unwrap_or(1),
            bottom: TOP + results.regions.len() as f64 * PITCH + 36.0 + AGES,
            decades: (age_max / AGE_MIN_MS).log10().ceil(),
        }
    }

    fn x(&self, second: f64) -> f64 {
        LEFT + second * (RIGHT - LEFT) / self.seconds as f64
    }

    fn y(&self, age_ms: f64) -> f64 {
        self.bottom - (age_ms.max(AGE_MIN_MS) / AGE_MIN_MS).log10() / self.decades * AGES
    }

    /// Draws the grey band of a fault, with the fault's number.
    fn band(&self, (number, phase): (usize, &Phase)) -> String {
        let [from, to] = [phase.from_ms, phase.to_ms].map(|ms| self.x(ms as f64 / 1000.0));
        let (width, middle, bottom) = (to - from, (from + to) / 2.0, self.bottom);
        format!(
            r#"<path class="band" d="M{from:.1} 0h{width:.1}V{bottom}H{from:.1}z"/><text class="number" x="{middle:.1}" y="16">{number}</text>
"#
        )
    }

    /// Draws a line for each power of ten, and the labels of both axes.
    fn axes(&self) -> String {
        let age = |power: i32| {
            let age = AGE_MIN_MS * 10f64.powi(power);
            let (y, label) = (self.y(age), duration(age));
            format!(
                r#"<path class="grid" d="M{LEFT} {y:.1}H{RIGHT}"/><text class="left" x="56" y="{:.1}">{label}</text>
"#,
                y + 4.0
            )
        };
        let time = |at: u64| {
            let (x, y) = (self.x(at as f64), self.bottom + 18.0);
            format!(
                r#"<text class="number" x="{x:.1}" y="{y}">{at} s</text>
"#
            )
        };
        let step = (self.seconds / 8).next_multiple_of(10).max(10);
        let times = (0..self.seconds).step_by(step as usize).map(time);
        (0..=self.decades as i32).map(age).chain(times).collect()
    }

    /// Draws the bars of a region. The parts of a bar are the shares of the requests.
    fn bars(&self, results: &Results, index: usize, region: &str) -> String {
        let top = TOP + index as f64 * PITCH;
        let mut paths = [const { String::new() }; 3];
        for second in results.timeline.iter().filter(|second| second.region == region) {
            let Second { ok, refused, unknown, .. } = *second;
            let (x, width) = (self.x(second.at_s as f64 + 0.05), self.x(0.9) - LEFT);
            let mut y = top + BAR;
            for (path, count) in paths.iter_mut().zip([ok, refused, unknown]).filter(|(_, count)| *count > 0)
            {
                let height = BAR * count as f64 / (ok + refused + unknown) as f64;
                y -= height;
                *path += &format!("M{x:.1} {y:.1}h{width:.1}v{height:.1}h-{width:.1}z");
            }
        }
        let [ok, refused, unknown] = paths;
        format!(
            r#"<text class="left region" x="56" y="{}">{}</text>
<path class="ok" d="{ok}"/><path class="refused" d="{refused}"/><path class="unknown" d="{unknown}"/>
"#,
            top + 17.0,
            escape(region)
        )
    }

    /// Draws the age of reads in a region. A second without reads interrupts the line.
    fn ages(&self, results: &Results, index: usize, region: &str) -> String {
        let mut path = String::new();
        let mut command = 'M';
        for second in results.timeline.iter().filter(|second| second.region == region) {
            let Some(age) = second.age_max_ms else {
                command = 'M';
                continue;
            };
            path += &format!("{command}{:.1} {:.1}", self.x(second.at_s as f64 + 0.5), self.y(age));
            command = 'L';
        }
        format!("<path class=\"age line-{}\" d=\"{path}\"/>\n", index % LINES)
    }
}

//! Renders the results as one self-contained HTML file.

use super::Outcome;
use crate::chart::{BLUE, INK, ORANGE, canvas, text};
use crate::hdfs::java::NATIVE_RELEASE;
use crate::report::{BenchmarkResult, Document, Row, amount, number};
use svg::Node;
use svg::node::element::{Circle, Polyline};

const WIDTH: f64 = 880.0;
const HEIGHT: f64 = 460.0;
/// The edges of the plot area.
const LEFT: f64 = 80.0;
const RIGHT: f64 = 720.0;
const TOP: f64 = 48.0;
const BOTTOM: f64 = 410.0;
const GRID: &str = "#e1e4e8";
const STYLE: &str = "body{font:16px/1.5 sans-serif;max-width:880px;margin:2em auto;padding:0 1em}\
    article{white-space:pre-wrap}svg{max-width:100%}pre{overflow-x:auto;font-size:11px}small{color:#57606a}";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Hadal,
    Hdfs,
    Disk,
    Network,
}

impl Source {
    fn name(self) -> &'static str {
        match self {
            Self::Hadal => "Hadal",
            Self::Hdfs => "HDFS",
            Self::Disk => "Disk limit",
            Self::Network => "Network limit",
        }
    }

    /// Returns the color and the dash pattern.
    fn stroke(self) -> (&'static str, &'static str) {
        match self {
            Self::Hadal => (BLUE, "none"),
            Self::Hdfs => (ORANGE, "none"),
            Self::Disk => (INK, "8 4"),
            Self::Network => ("#5c8a3c", "2 4"),
        }
    }
}

/// One chart, with its summary and its table.
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) notes: Vec<String>,
    /// Each series has one row per load.
    pub(super) series: Vec<(Source, Outcome<Vec<Row>>)>,
}

fn peak(rows: &[Row]) -> Option<&Row> {
    rows.iter().max_by(|a, b| a.median.total_cmp(&b.median))
}

/// Describes the highest throughput and the lowest latency of a series.
pub(super) fn describe(rows: &[Row]) -> Option<String> {
    let peak = peak(rows)?;
    let medians = rows.iter().filter_map(|row| Some(row.latency?.p50_us));
    let (rate, latency) = (number(peak.median), amount(medians.reduce(f64::min)?, "us"));
    Some(format!(
        "up to {rate} {}; the lowest median latency at any load is {latency}",
        peak.unit
    ))
}

impl Section {
    fn measured(&self) -> impl Iterator<Item = (Source, &[Row])> {
        let series = self.series.iter();
        series.filter_map(|(source, rows)| Some((*source, rows.as_deref().ok()?)))
    }

    /// Returns the rate of `source` at the load where Hadal is fastest.
    pub(super) fn at_peak(&self, source: Source) -> Option<f64> {
        let rows = |source| Some(self.measured().find(|it| it.0 == source)?.1);
        let load = &peak(rows(Source::Hadal)?)?.load;
        Some(rows(source)?.iter().find(|row| row.load == *load)?.median)
    }

    /// Returns a warning for each system that exceeds a limit under the same load.
    pub(super) fn warnings(&self) -> Vec<String> {
        let (limits, systems): (Vec<_>, Vec<_>) =
            (self.measured()).partition(|it| matches!(it.0, Source::Disk | Source::Network));
        let mut warnings = Vec::new();
        for (system, rows) in systems {
            for (limit, limit_rows) in &limits {
                let ratios = rows
                    .iter()
                    .zip(*limit_rows)
                    .map(|(row, limit)| (row.median / limit.median, &row.load));
                warnings.extend(ratios.max_by(|a, b| a.0.total_cmp(&b.0)).and_then(
                    |(ratio, load)| {
                        let what = format!("{}, {load}: {}", self.title, system.name());
                        super::above_limit(&what, ratio, &limit.name().to_lowercase())
                    },
                ));
            }
        }
        warnings
    }

    /// Returns one line for each series.
    pub(super) fn summary(&self) -> Vec<String> {
        let rate = |source| Some(peak(self.measured().find(|it| it.0 == source)?.1)?.median);
        let line = |(source, rows): &(Source, Outcome<Vec<Row>>)| {
            let figures = match rows {
                Ok(rows) => describe(rows).unwrap_or_default(),
                Err(reason) => format!("not measured ({reason})"),
            };
            let ratio = rate(Source::Hadal)
                .zip(rate(*source))
                .filter(|_| *source != Source::Hadal)
                .map(|(hadal, it)| format!(" Hadal reaches {:.2} times this rate.", hadal / it));
            format!("{}: {figures}.{}", source.name(), ratio.unwrap_or_default())
        };
        self.series.iter().map(line).collect()
    }

    pub(super) fn result(&self) -> BenchmarkResult {
        let rows = self.measured().flat_map(|(source, rows)| {
            rows.iter().map(move |row| Row {
                figure: source.name().into(),
                ..row.clone()
            })
        });
        BenchmarkResult {
            name: self.title.into(),
            notes: Vec::new(),
            rows: rows.collect(),
        }
    }

    /// Returns `None` if nothing was measured.
    fn chart(&self) -> Option<svg::Document> {
        let rows = || self.measured().flat_map(|(_, rows)| rows);
        let unit = &rows().next()?.unit;
        let latencies = rows().filter_map(|row| row.latency);
        let x = Axis::new(rows().map(|row| row.median), LEFT, RIGHT);
        let y = Axis::new(latencies.flat_map(|it| [it.p50_us, it.p99_us]), BOTTOM, TOP);
        let label = |x, y, anchor: &str, content: &str| {
            text(x, y, 12.0, content).set("text-anchor", anchor)
        };
        let mut chart = canvas(WIDTH, HEIGHT, "Latency against throughput");
        chart.append(label(RIGHT, BOTTOM + 40.0, "end", unit));
        for (at, name) in x.ticks(["", "k", "M"]) {
            chart.append(line(&[(at, TOP), (at, BOTTOM)], GRID));
            chart.append(label(at, BOTTOM + 20.0, "middle", &name));
        }
        for (at, name) in y.ticks(["µs", "ms", "s"]) {
            chart.append(line(&[(LEFT, at), (RIGHT, at)], GRID));
            chart.append(label(LEFT - 8.0, at + 4.0, "end", &name));
        }
        for (index, (source, rows)) in self.measured().enumerate() {
            let (color, dashes) = source.stroke();
            let mut curve = Vec::new();
            for row in rows {
                let latency = row.latency?;
                let (cx, cy) = (x.position(row.median), y.position(latency.p50_us));
                curve.push((cx, cy));
                let tail = line(&[(cx, cy), (cx, y.position(latency.p99_us))], color);
                chart.append(tail.set("opacity", 0.5));
                let dot = Circle::new().set("cx", cx).set("cy", cy).set("r", 3.5);
                chart.append(dot.set("fill", color));
                let concurrency = row.load.split(' ').next()?;
                chart.append(text(cx + 5.0, cy + 13.0, 10.0, concurrency).set("fill", color));
            }
            let legend = TOP + 10.0 + 22.0 * index as f64;
            chart.append(label(RIGHT + 58.0, legend + 4.0, "start", source.name()));
            for points in [curve, vec![(RIGHT + 20.0, legend), (RIGHT + 52.0, legend)]] {
                let line = line(&points, color).set("stroke-width", 2);
                chart.append(line.set("stroke-dasharray", dashes));
            }
        }
        Some(chart)
    }
}

/// A logarithmic axis that covers whole decades.
struct Axis {
    exponents: (i32, i32),
    pixels: (f64, f64),
}

impl Axis {
    fn new(values: impl Iterator<Item = f64>, from: f64, to: f64) -> Self {
        let decades: Vec<i32> = values.map(|it| it.max(1.0).log10() as i32).collect();
        let low = decades.iter().min().copied().unwrap_or(0);
        Self {
            exponents: (low, decades.into_iter().fold(low, i32::max) + 1),
            pixels: (from, to),
        }
    }

    fn position(&self, value: f64) -> f64 {
        let ((low, high), (from, to)) = (self.exponents, self.pixels);
        let share = (value.max(1.0).log10() - f64::from(low)) / f64::from(high - low);
        (from + (to - from) * share).round()
    }

    /// Returns the positions and labels of the ticks. `units` name 1, 1,000 and 1,000,000.
    fn ticks(&self, units: [&str; 3]) -> Vec<(f64, String)> {
        let (low, high) = self.exponents;
        let mut ticks = Vec::new();
        for exponent in low..=high {
            let is_subdivided = high - low <= 3 && exponent < high;
            let factors: &[f64] = if is_subdivided {
                &[1.0, 2.0, 5.0]
            } else {
                &[1.0]
            };
            for factor in factors {
                let (value, unit) = (factor * 10f64.powi(exponent), (exponent / 3).min(2));
                let label = format!("{:.0} {}", value / 1e3f64.powi(unit), units[unit as usize]);
                ticks.push((self.position(value), label));
            }
        }
        ticks
    }
}

fn line(points: &[(f64, f64)], color: &str) -> Polyline {
    let points: Vec<String> = points.iter().map(|(x, y)| format!("{x},{y}")).collect();
    Polyline::new()
        .set("points", points.join(" "))
        .set("fill", "none")
        .set("stroke", color)
}

fn element(tag: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!("<{tag}>{content}</{tag}>\n")
}

pub(super) fn render(
    document: &Document,
    sections: &[Section],
    servers: &BenchmarkResult,
    conclusion: &str,
) -> String {
    let title = "Hadal on this hardware";
    let mut page = String::from("<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n");
    page.extend([("title", title), ("style", STYLE), ("h1", title)].map(|it| element(it.0, it.1)));
    page += &element("h2", "Verdict");
    page += &element("article", conclusion);
    page += &element(
        "p",
        &format!(
            "In the charts, lower and further right is better, and both axes are logarithmic. Each dot is a median, labeled with the number of concurrent callers or reports. The line above it reaches the 99th percentile. Hadal encrypts all traffic, and HDFS {NATIVE_RELEASE} runs without encryption."
        ),
    );
    let (command, environment) = (&document.command, document.environment.line());
    page += &element(
        "small",
        &format!("Measured by \"hadal-bench {command}\" on: {environment}."),
    );
    for section in sections {
        let summary: String = section
            .summary()
            .iter()
            .map(|it| element("li", it))
            .collect();
        page += &format!("{}<ul>{summary}</ul>\n", element("h2", section.title));
        page.extend(section.chart().map(|chart| chart.to_string()));
        page += &element("p", &section.notes.join(" "));
        let table = element("pre", &section.result().table());
        page += &format!("<details><summary>All figures</summary>{table}</details>\n");
    }
    page + &element("h2", &servers.name) + &element("pre", &servers.table())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Better::Higher;
    use crate::report::tests::{document, row};

    #[test]
    fn an_unmeasured_series_has_a_reason_but_no_points_or_ratio() {
        let rows = |rates: [f64; 2]| Ok(rates.map(|it| row("", &[it], Higher)).into());
        let section = Section {
            title: "Edits",
            notes: Vec::new(),
            series: vec![
                (Source::Hadal, rows([100.0, 500.0])),
                (Source::Hdfs, Err("no <java>".into())),
                (Source::Disk, rows([2000.0, 1000.0])),
            ],
        };
        let page = render(
            &document(Vec::new()),
            &[section],
            &BenchmarkResult::default(),
            "",
        );
        harness::assert_contains(&page, &["<li>HDFS: not measured (no &lt;java>).</li>"]);
        harness::assert_contains(&page, &["Hadal reaches 0.25 times"]);
        assert_eq!(page.matches("<circle").count(), 4);
    }

    #[test]
    fn a_result_above_its_limit_at_any_load_is_a_warning() {
        let rows = |rates: [f64; 2]| Ok(rates.map(|it| row("", &[it], Higher)).into());
        let section = Section {
            title: "Edits",
            notes: Vec::new(),
            series: vec![
                (Source::Hadal, rows([180.0, 500.0])),
                (Source::Disk, rows([180.0, 1000.0])),
                (Source::Network, rows([100.0, 900.0])),
            ],
        };
        let [warning] = &section.warnings()[..] else {
            panic!("{:?}", section.warnings());
        };
        harness::assert_contains(warning, &["Hadal reached 1.80 times the network limit"]);
    }

    #[test]
    fn an_axis_covers_its_values_in_whole_decades() {
        let axis = Axis::new([150.0, 9e5].into_iter(), 400.0, 0.0);
        let ticks = axis.ticks(["µs", "ms", "s"]);
        assert_eq!(ticks[0], (400.0, "100 µs".into()));
        assert_eq!(ticks[2], (200.0, "10 ms".into()));
        assert_eq!(ticks[4..], [(0.0, "1 s".to_owned())]);
    }
}

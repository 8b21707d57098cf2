//! Results: rows, tables, and the JSON document.

use crate::environment::Environment;
use crate::stats::{Latencies, Quantiles, median, spread};
use crate::text_table::TextTable;
use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

/// The format version of [`Document`]. Increment it when older readers would misinterpret a new
/// document.
pub const DOCUMENT_VERSION: u32 = 2;

/// Whether higher or lower values are better.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Better {
    /// Higher is better, as for rates.
    Higher,
    /// Lower is better, as for times and costs.
    Lower,
}

/// CPU seconds per unit of work, summed over all processes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct CpuCost {
    /// The median across runs.
    pub seconds: f64,
    /// The unit of work, such as `GiB` or `1000 files`.
    pub per: String,
}

/// One metric under one load. The benchmark, figure and load together identify a row, including in
/// [`crate::compare`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Row {
    /// The name of the metric.
    pub figure: String,
    /// A description of the load.
    pub load: String,
    /// Unit of `median` and `runs`.
    pub unit: String,
    /// Whether higher or lower values are better.
    pub better: Better,
    /// Median of the runs.
    pub median: f64,
    /// The value from each measured run, in order, excluding the warm-up.
    pub runs: Vec<f64>,
    /// Per-operation latency across all runs, if measured.
    pub latency: Option<Quantiles>,
    /// CPU time, if measured.
    pub cpu: Option<CpuCost>,
}

/// One measured run.
#[derive(Clone, Debug, Default)]
pub struct Run {
    /// The measured value, in the row's unit.
    pub value: f64,
    /// Per-operation latencies.
    pub latencies: Option<Latencies>,
    /// CPU seconds per unit of work.
    pub cpu: Option<f64>,
}

impl Run {
    /// A run that measured neither latencies nor CPU time.
    pub(crate) fn new(value: f64) -> Self {
        Self {
            value,
            ..Self::default()
        }
    }

    /// A run whose value is items per second, given the latency of each batch of `items`.
    pub(crate) fn of_batches(items: usize, elapsed: Duration, latencies: Latencies) -> Self {
        Self {
            value: items as f64 * latencies.count() as f64 / elapsed.as_secs_f64(),
            latencies: Some(latencies),
            cpu: None,
        }
    }

    /// A run whose value is its 99th percentile latency, in milliseconds.
    pub(crate) fn p99_ms(latencies: Latencies) -> Self {
        Self {
            value: latencies.at_us(0.99) / 1e3,
            latencies: Some(latencies),
            cpu: None,
        }
    }
}

impl Row {
    /// Builds a row from its measured runs.
    ///
    /// # Errors
    /// Fails if `runs` is empty.
    pub fn new(
        figure: impl Into<String>,
        load: impl Into<String>,
        (unit, better): (&str, Better),
        cpu_per: &str,
        runs: &[Run],
    ) -> Result<Self> {
        let figure = figure.into();
        let values: Vec<f64> = runs.iter().map(|run| run.value).collect();
        let median_value =
            median(&values).with_context(|| format!("{figure}: no runs were measured"))?;
        let mut latencies = Latencies::default();
        for run in runs.iter().filter_map(|run| run.latencies.as_ref()) {
            latencies.merge(run);
        }
        let cpu: Vec<f64> = runs.iter().filter_map(|run| run.cpu).collect();
        Ok(Self {
            figure,
            load: load.into(),
            unit: unit.into(),
            better,
            median: median_value,
            runs: values,
            latency: latencies.quantiles(),
            cpu: median(&cpu).map(|seconds| CpuCost {
                seconds,
                per: cpu_per.into(),
            }),
        })
    }
}

/// The result of one benchmark.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct BenchmarkResult {
    /// The benchmark's name on the command line.
    pub name: String,
    /// Context that a reader needs to interpret the rows.
    pub notes: Vec<String>,
    /// One row for each metric and load.
    pub rows: Vec<Row>,
}

/// The results of one invocation of this program, as stored in JSON.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Document {
    /// The [`DOCUMENT_VERSION`] that the document was written with.
    pub version: u32,
    /// The machine and build that produced the results.
    pub environment: Environment,
    /// The command line.
    pub command: String,
    /// One result per benchmark.
    pub benchmarks: Vec<BenchmarkResult>,
}

impl Document {
    /// Creates a document in the current format.
    #[must_use]
    pub fn new(
        environment: Environment,
        command: String,
        benchmarks: Vec<BenchmarkResult>,
    ) -> Self {
        Self {
            version: DOCUMENT_VERSION,
            environment,
            command,
            benchmarks,
        }
    }

    /// Writes the document as JSON.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn save(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Reads a document.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is not a valid document, or has a different version.
    pub fn load(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("{} is not a valid result file", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let Versioned { version } = serde_json::from_str(text)?;
        if version != DOCUMENT_VERSION {
            bail!(
                "the file has version {version}, but this program reads version {DOCUMENT_VERSION}; rerun the benchmark"
            );
        }
        Ok(serde_json::from_str(text)?)
    }
}

/// Formats a number with three or four significant digits.
#[must_use]
pub fn number(value: f64) -> String {
    let size = value.abs();
    if size >= 1e6 {
        return format!("{:.2} M", value / 1e6);
    }
    if size >= 1e4 {
        return format!("{:.1} k", value / 1e3);
    }
    let decimals = match size {
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        size if size >= 0.1 || size == 0.0 => 2,
        _ => 4,
    };
    format!("{value:.decimals$}")
}

/// The units of time, in seconds. Stored results spell microseconds `us`.
const TIME_UNITS: [(&str, f64); 4] = [("s", 1.0), ("ms", 1e-3), ("µs", 1e-6), ("us", 1e-6)];

/// Formats a value and its unit. A time, such as `ms` or `ms/storage`, gets the unit that shows it
/// best with three significant digits.
fn scaled(value: f64, unit: &str) -> (String, String) {
    let (name, rest) = unit.split_at(unit.find([' ', '/']).unwrap_or(unit.len()));
    let Some((_, size)) = TIME_UNITS.iter().find(|it| it.0 == name) else {
        return (number(value), unit.into());
    };
    let seconds = value * size;
    // Each threshold is where rounding would add a fourth digit.
    let fitting = TIME_UNITS.iter().find(|it| seconds >= 0.9995 * it.1);
    let (name, size) = fitting.unwrap_or(&TIME_UNITS[2]);
    let value = seconds / size;
    let decimals = usize::from(value < 99.95) + usize::from(value < 9.995);
    (format!("{value:.decimals$}"), format!("{name}{rest}"))
}

/// Formats a value with its unit, such as `1.32 ms` for 1324 `us`.
pub(crate) fn amount(value: f64, unit: &str) -> String {
    let (value, unit) = scaled(value, unit);
    format!("{value} {unit}")
}

/// Describes a load of `count` concurrent callers.
pub(crate) fn callers_label(count: usize) -> String {
    format!("{count} caller{}", if count == 1 { "" } else { "s" })
}

/// Prints a finished row as a progress message.
pub(crate) fn show(row: &Row) {
    eprintln!(
        "  {}, {}: {}",
        row.figure,
        row.load,
        amount(row.median, &row.unit)
    );
}

impl BenchmarkResult {
    /// Formats the result as a table, followed by the notes.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text = format!("{}\n{}\n", self.name, self.to_text().grid());
        for note in &self.notes {
            text.push_str(&format!("  {note}\n"));
        }
        text
    }

    /// Formats every figure of the result.
    #[must_use]
    pub fn to_text(&self) -> TextTable {
        let mut table = TextTable::new(
            &self.name,
            &[
                "figure",
                "load",
                "median",
                "unit",
                "spread",
                "runs",
                "p50",
                "p99",
                "p99.9",
                "CPU-s per",
            ],
        );
        for row in &self.rows {
            let quantile = |take: fn(&Quantiles) -> f64| {
                row.latency
                    .as_ref()
                    .map_or_else(String::new, |latency| amount(take(latency), "us"))
            };
            let (median, unit) = scaled(row.median, &row.unit);
            table.push([
                row.figure.clone(),
                row.load.clone(),
                median,
                unit,
                spread(&row.runs)
                    .map_or_else(String::new, |share| format!("{:.0} %", share * 100.0)),
                row.runs.len().to_string(),
                quantile(|latency| latency.p50_us),
                quantile(|latency| latency.p99_us),
                quantile(|latency| latency.p999_us),
                row.cpu.as_ref().map_or_else(String::new, |cpu| {
                    format!("{} / {}", number(cpu.seconds), cpu.per)
                }),
            ]);
        }
        table.notes.clone_from(&self.notes);
        table
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn row(figure: &str, values: &[f64], better: Better) -> Row {
        let runs: Vec<Run> = values
            .iter()
            .map(|value| {
                let mut latencies = Latencies::default();
                latencies.record(Duration::from_micros(120));
                Run {
                    value: *value,
                    latencies: Some(latencies),
                    cpu: Some(2.0),
                }
            })
            .collect();
        Row::new(figure, "64 callers", ("ops/s", better), "1000 ops", &runs).unwrap()
    }

    pub(crate) fn document(rows: Vec<Row>) -> Document {
        Document {
            version: DOCUMENT_VERSION,
            environment: Environment::default(),
            command: "namespace".into(),
            benchmarks: vec![BenchmarkResult {
                name: "namespace".into(),
                notes: vec!["a note".into()],
                rows,
            }],
        }
    }

    #[test]
    fn row_takes_median_and_merges_latencies() {
        let row = row("mkdirs", &[3.0, 1.0, 2.0], Better::Higher);
        assert_eq!(row.median, 2.0);
        assert_eq!(row.runs, [3.0, 1.0, 2.0]);
        assert_eq!(row.latency.unwrap().samples, 3);
        assert_eq!(row.cpu.unwrap().seconds, 2.0);
        assert!(Row::new("x", "y", ("ops/s", Better::Higher), "", &[]).is_err());
    }

    #[test]
    fn document_round_trips_through_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("result.json");
        let mut rows = vec![row("mkdirs", &[1.5, 2.5, 1e6], Better::Higher)];
        rows[0].latency = None;
        rows.push(row("append", &[0.1, 0.2, 0.3], Better::Lower));
        let written = document(rows);
        written.save(&path).unwrap();
        assert_eq!(Document::load(&path).unwrap(), written);
    }

    #[test]
    fn document_with_other_version_is_rejected() {
        let mut other = document(Vec::new());
        other.version = 99;
        let text = serde_json::to_string(&other).unwrap();
        let error = Document::parse(&text).unwrap_err().to_string();
        assert!(error.contains("version 99"), "{error}");
        assert!(Document::parse("{}").is_err());
    }

    #[test]
    fn numbers_keep_significant_digits() {
        let formatted: Vec<String> = [
            0.0,
            0.021,
            0.5,
            12.34,
            843.2,
            9300.0,
            110_000.0,
            2_000_000.0,
        ]
        .into_iter()
        .map(number)
        .collect();
        assert_eq!(
            formatted,
            [
                "0.00", "0.0210", "0.50", "12.3", "843", "9300", "110.0 k", "2.00 M"
            ]
        );
    }

    #[test]
    fn times_get_a_readable_unit() {
        for (value, unit, text) in [
            (0.45, "us", "0.45 µs"),
            (57.919, "us", "57.9 µs"),
            (99.99, "us (p50)", "100 µs (p50)"),
            (999.7, "us", "1.00 ms"),
            (245_628.9, "us", "246 ms"),
            (0.0029, "ms/storage", "2.90 µs/storage"),
            (3464.0, "ms", "3.46 s"),
            (1234.0, "s", "1234 s"),
            (90_400.0, "ops/s", "90.4 k ops/s"),
        ] {
            assert_eq!(amount(value, unit), text);
        }
    }

    #[test]
    fn table_includes_every_row_and_note() {
        let result = document(vec![row("mkdirs", &[1.0, 2.0, 3.0], Better::Higher)])
            .benchmarks
            .remove(0);
        let text = result.table();
        for expected in [
            "namespace",
            "mkdirs",
            "64 callers",
            "100 %",
            "a note",
            "120 µs",
            "2.00 / 1000 ops",
        ] {
            assert!(text.contains(expected), "{expected} is not in\n{text}");
        }
    }
}

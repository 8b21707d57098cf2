//! `curves`: measures how costs scale with size, and generates tables, charts and the cost model in
//! `SCALE.md`.

use crate::growth::{self, Series};
use crate::report::{BenchmarkResult, Document, Row, number};
use crate::settings::Settings;
use crate::{block_report, image, memory, namespace, restart};
use anyhow::{Context, Result};
use std::fmt::Write as _;
use std::path::Path;

/// Sizes for the block report and memory benchmarks.
const LARGE_SIZES: [usize; 3] = [100_000, 1_000_000, 10_000_000];
/// Sizes for the image and restart benchmarks.
const FILES: [usize; 3] = [100_000, 1_000_000, 5_000_000];
const CALLERS: [usize; 4] = [1, 16, 64, 256];
const BEGIN: &str = "<!-- figures: hadal-bench curves -->";
const END: &str = "<!-- end of figures -->";

/// Selects whether to measure individual components or a whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// Reports, images, restarts and memory, measured in process.
    Core,
    /// Calls to a development cluster.
    Cluster,
}

/// Runs all the benchmarks that belong to `part`.
///
/// # Errors
/// Returns an error if any benchmark fails.
pub fn measure(part: Part, settings: &Settings) -> Result<Vec<BenchmarkResult>> {
    let scaled = |sizes: &[usize]| -> Vec<usize> {
        match settings.files {
            None => sizes.to_vec(),
            Some(max_files) => [100, 10, 1].map(|part| (max_files / part).max(1)).to_vec(),
        }
    };
    let sizes = |sizes: &[usize],
                 run: fn(&Settings) -> Result<BenchmarkResult>|
     -> Result<BenchmarkResult> {
        let mut all = BenchmarkResult::default();
        for files in scaled(sizes) {
            let mut settings = settings.clone();
            settings.files = Some(files);
            let benchmark = run(&settings)?;
            all.rows.extend(benchmark.rows);
            (all.name, all.notes) = (benchmark.name, benchmark.notes);
        }
        Ok(all)
    };
    if part == Part::Cluster {
        let mut settings = settings.clone();
        settings.threads = CALLERS.to_vec();
        settings.operations = ["mkdirs", "fileStatus"].map(String::from).to_vec();
        settings.files = None;
        return Ok(vec![namespace::run(&settings)?]);
    }
    let mut blocks = settings.clone();
    blocks.blocks = scaled(&LARGE_SIZES);
    Ok(vec![
        block_report::run(&blocks)?,
        sizes(&FILES, image::run)?,
        sizes(&FILES, restart::run)?,
        sizes(&LARGE_SIZES, memory::run)?,
    ])
}

/// The definition of one chart.
struct Curve {
    file: &'static str,
    title: &'static str,
    size: &'static str,
    figure: &'static str,
    benchmark: &'static str,
    /// The figures to plot, one line each.
    lines: &'static [&'static str],
    value: fn(&Row) -> Option<f64>,
}

/// Returns CPU nanoseconds per item for a row whose CPU time is per million items.
fn ns_per_item(row: &Row) -> Option<f64> {
    Some(row.cpu.as_ref()?.seconds * 1e3)
}

/// Returns CPU microseconds per item for a row whose CPU time is per thousand items.
fn us_per_item(row: &Row) -> Option<f64> {
    Some(row.cpu.as_ref()?.seconds * 1e3)
}

const CURVES: [Curve; 8] = [
    Curve {
        file: "full-report.svg",
        title: "Full block report",
        size: "blocks per storage",
        figure: "CPU ns per replica",
        benchmark: "block-report",
        lines: &["full report, first", "full report, nothing changed"],
        value: ns_per_item,
    },
    Curve {
        file: "digest-report.svg",
        title: "Digest report",
        size: "blocks per storage",
        figure: "ms per storage, both ends",
        benchmark: "block-report",
        lines: &[
            "digest report, nothing changed",
            "digest report, 10 replicas lost",
        ],
        value: |row| Some(row.median),
    },
    Curve {
        file: "digest-bytes.svg",
        title: "Digest report size",
        size: "blocks per storage",
        figure: "bytes per storage, requests and responses",
        benchmark: "block-report",
        lines: &[
            "digest report, nothing changed: bytes",
            "digest report, 10 replicas lost: bytes",
        ],
        value: |row| Some(row.median),
    },
    Curve {
        file: "image.svg",
        title: "Images",
        size: "single-block files",
        figure: "CPU ns per inode",
        benchmark: "image",
        lines: &["save", "load"],
        value: ns_per_item,
    },
    Curve {
        file: "restart.svg",
        title: "Restart with 30 DataNodes",
        size: "single-block files, three replicas",
        figure: "seconds in the NameNode core",
        benchmark: "restart",
        lines: &[
            "start to all reported, digests",
            "start to all reported, full reports",
            "image to started",
        ],
        value: |row| Some(row.median),
    },
    Curve {
        file: "restart-bytes.svg",
        title: "Report traffic after a restart",
        size: "single-block files, three replicas",
        figure: "bytes per storage",
        benchmark: "restart",
        lines: &[
            "bytes per storage, digests",
            "bytes per storage, full reports",
        ],
        value: |row| Some(row.median),
    },
    Curve {
        file: "memory.svg",
        title: "NameNode core memory",
        size: "single-block files, three locations",
        figure: "bytes per file",
        benchmark: "memory",
        lines: &["resident", "tree", "block map"],
        value: |row| Some(row.median),
    },
    Curve {
        file: "callers.svg",
        title: "Concurrent NameNode callers",
        size: "callers",
        figure: "CPU us per operation, all processes",
        benchmark: "namespace",
        lines: &["mkdirs", "fileStatus"],
        value: us_per_item,
    },
];

/// Returns the size at which a row was measured, which is the first number in its load description.
fn size_of(row: &Row) -> Option<f64> {
    let digits: String = row.load.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().ok()
}

fn series(document: &Document, curve: &Curve) -> Vec<Series> {
    let benchmark = document
        .benchmarks
        .iter()
        .find(|it| it.name == curve.benchmark);
    let rows = benchmark.map_or(&[][..], |benchmark| &benchmark.rows);
    let series_for = |name: &&'static str| {
        let mut points: Vec<(f64, f64)> = rows
            .iter()
            .filter(|row| row.figure == **name)
            .filter_map(|row| Some((size_of(row)?, (curve.value)(row)?)))
            .collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        (!points.is_empty()).then(|| ((*name).to_owned(), points))
    };
    curve.lines.iter().filter_map(series_for).collect()
}

/// Writes the tables, charts and JSON document to `out`, and updates the figures in `model` if that
/// file exists.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn save(document: &Document, out: &Path, model: &Path) -> Result<()> {
    std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    document.save(&out.join("curves.json"))?;
    let mut page = format!(
        "# Growth\n\nGenerated by `cargo run --release -p hadal-bench -- {}`; do not edit.\n\nMeasured on: {}.\n",
        document.command,
        document.environment.line()
    );
    if machine_was_busy(document) {
        page.push_str("\n**The machine was busy with other work. CPU times and byte counts are accurate, but rates and elapsed times are off by an unknown factor.**\n");
    }
    for curve in &CURVES {
        let lines = series(document, curve);
        if lines.is_empty() {
            continue;
        }
        let chart = growth::draw(curve.title, curve.size, curve.figure, &lines);
        let path = out.join(curve.file);
        svg::save(&path, &chart).with_context(|| format!("cannot write {}", path.display()))?;
        write!(
            page,
            "\n## {}\n\n![{}]({})\n",
            curve.title, curve.title, curve.file
        )?;
    }
    page.push_str("\n## Tables\n");
    for benchmark in &document.benchmarks {
        write!(page, "\n```\n{}```\n", benchmark.table())?;
    }
    let path = out.join("README.md");
    std::fs::write(&path, page).with_context(|| format!("cannot write {}", path.display()))?;
    if let Ok(text) = std::fs::read_to_string(model) {
        let text = with_figures(&text, &figures(document)).with_context(|| {
            format!(
                "{} has no markers for the generated figures",
                model.display()
            )
        })?;
        std::fs::write(model, text).with_context(|| format!("cannot write {}", model.display()))?;
    }
    Ok(())
}

/// Returns whether the initial load average indicates that something else was running.
fn machine_was_busy(document: &Document) -> bool {
    let load = document.environment.load_average.split(' ').next();
    load.and_then(|load| load.parse::<f64>().ok())
        .is_some_and(|load| load > 0.2)
}

/// Replaces the text between the markers with `figures`.
fn with_figures(text: &str, figures: &str) -> Option<String> {
    let begin = text.find(BEGIN)? + BEGIN.len();
    let end = begin + text[begin..].find(END)?;
    Some(format!("{}\n\n{figures}\n{}", &text[..begin], &text[end..]))
}

/// The cluster size to which the model extrapolates.
const TARGET_BLOCKS: f64 = 1e9;
const TARGET_REPLICAS: f64 = 3e9;
const TARGET_DATANODES: f64 = 5_000.0;
const TARGET_STORAGES: f64 = 50_000.0;
/// The interval between a storage's reports, in seconds.
const REPORT_PERIOD: f64 = 6.0 * 3_600.0;

/// Builds the cost model table: per-item costs at the largest measured size, and the extrapolated
/// totals.
fn figures(document: &Document) -> String {
    let largest = |benchmark: &str, figure: &str| -> Option<&Row> {
        let benchmark = document.benchmarks.iter().find(|it| it.name == benchmark)?;
        let rows = benchmark.rows.iter().filter(|row| row.figure == figure);
        rows.max_by(|a, b| {
            size_of(a)
                .unwrap_or(0.0)
                .total_cmp(&size_of(b).unwrap_or(0.0))
        })
    };
    let mut table = format!(
        "Measured on: {}.\n\n| Cost | Measured per unit, at size | Extrapolated to 1 B single-block files, 3 B replicas, 5,000 DataNodes with 10 storages each |\n|---|---|---|\n",
        document.environment.line()
    );
    let mut row = |label: &str, unit: Option<(f64, &str, &Row)>, total: &dyn Fn(f64) -> String| {
        if let Some((value, unit, row)) = unit {
            let at = size_of(row).unwrap_or(0.0);
            table.push_str(&format!(
                "| {label} | {} {unit}, at {} | {} |\n",
                number(value),
                number(at),
                total(value)
            ));
        }
    };
    let median = |benchmark: &str, figure: &str, unit: &'static str| {
        largest(benchmark, figure).map(|row| (row.median, unit, row))
    };
    let cpu = |benchmark: &str, figure: &str, times: f64, unit: &'static str| {
        let row = largest(benchmark, figure)?;
        Some((row.cpu.as_ref()?.seconds * times, unit, row))
    };
    let gib = |bytes: f64| format!("{} GiB", number(bytes / f64::from(1u32 << 30)));
    let seconds = |seconds: f64| format!("{} s on one core", number(seconds));
    row(
        "NameNode memory, resident",
        median("memory", "resident", "B/file"),
        &|it| gib(it * TARGET_BLOCKS),
    );
    row(
        "image with locations",
        median("restart", "image with locations", "B/file"),
        &|it| {
            format!(
                "{}; {} s to read at 2 GB/s",
                gib(it * TARGET_BLOCKS),
                number(it * TARGET_BLOCKS / 2e9)
            )
        },
    );
    row("image load", cpu("image", "load", 1e3, "ns/inode"), &|it| {
        seconds(it * TARGET_BLOCKS / 1e9)
    });
    row("image save", cpu("image", "save", 1e3, "ns/inode"), &|it| {
        seconds(it * TARGET_BLOCKS / 1e9)
    });
    let reporting = |kind: &str| {
        let row = largest("restart", &format!("start to all reported, {kind}"))?;
        let startup_seconds = largest("restart", "image to started")?.median;
        let replicas = size_of(row)? * 3.0;
        Some((
            (row.median - startup_seconds).max(0.0) / replicas * 1e9,
            "ns/replica",
            row,
        ))
    };
    row(
        "restart: digests confirm locations",
        reporting("digests"),
        &|it| seconds(it * TARGET_REPLICAS / 1e9),
    );
    row(
        "restart: digest traffic",
        median("restart", "bytes per storage, digests", "B/storage"),
        &|it| format!("{} MB", number(it * TARGET_STORAGES / 1e6)),
    );
    row(
        "restart with full reports instead",
        reporting("full reports"),
        &|it| {
            format!(
                "{}, {} GB",
                seconds(it * TARGET_REPLICAS / 1e9),
                number(24.0 * TARGET_REPLICAS / 1e9)
            )
        },
    );
    row(
        "steady state: digests every 6 h",
        cpu(
            "block-report",
            "digest report, nothing changed",
            1e3,
            "ms/storage",
        ),
        &|it| {
            let share = it / 1e3 * TARGET_STORAGES / REPORT_PERIOD;
            format!("{} % of one core", number(share * 100.0))
        },
    );
    row(
        "steady state with full reports instead",
        cpu(
            "block-report",
            "full report, nothing changed",
            1e3,
            "ns/replica",
        ),
        &|it| {
            let share = it / 1e9 * TARGET_REPLICAS / REPORT_PERIOD;
            let rate = 24.0 * TARGET_REPLICAS / REPORT_PERIOD / 1e6;
            format!(
                "{} % of one core, {} MB/s",
                number(share * 100.0),
                number(rate)
            )
        },
    );
    row(
        "one DataNode dies",
        median("restart", "bytes per storage, digests", "B/storage")
            .map(|(_, _, row)| (TARGET_REPLICAS / TARGET_DATANODES, "replicas to copy", row)),
        &|it| {
            format!(
                "{} transfers, spread over {} sources",
                number(it),
                number(TARGET_DATANODES - 1.0)
            )
        },
    );
    row(
        "mkdirs, all processes",
        cpu("namespace", "mkdirs", 1e3, "us/operation"),
        &|it| format!("{} operations/s per core", number(1e6 / it)),
    );
    row(
        "getFileInfo, all processes",
        cpu("namespace", "fileStatus", 1e3, "us/operation"),
        &|it| format!("{} operations/s per core", number(1e6 / it)),
    );
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Environment;

    #[test]
    fn save_writes_tables_charts_and_cost_model() {
        let settings = Settings {
            files: Some(2_000),
            ..Settings::new(std::env::temp_dir())
        };
        let mut blocks = settings.clone();
        blocks.blocks = vec![200, 2_000];
        let benchmarks = vec![
            block_report::run(&blocks).unwrap(),
            image::run(&settings).unwrap(),
            restart::run(&settings).unwrap(),
        ];
        let environment = Environment::read(Path::new("/"));
        let document = Document::new(environment, "curves".into(), benchmarks);
        let dir = tempfile::tempdir().unwrap();
        let (out, model) = (dir.path().join("results"), dir.path().join("SCALE.md"));
        std::fs::write(&model, format!("before\n{BEGIN}\nold\n{END}\nbehind\n")).unwrap();
        save(&document, &out, &model).unwrap();
        let page = std::fs::read_to_string(out.join("README.md")).unwrap();
        assert!(page.contains("digest-report.svg") && page.contains("digest report, first"));
        assert!(
            !page.contains("memory.svg"),
            "a benchmark that did not run should have no chart"
        );
        for file in [
            "full-report.svg",
            "digest-bytes.svg",
            "image.svg",
            "restart.svg",
            "curves.json",
        ] {
            assert!(out.join(file).is_file(), "{file}");
        }
        let text = std::fs::read_to_string(&model).unwrap();
        assert!(
            text.starts_with("before") && text.ends_with("behind\n") && !text.contains("old\n")
        );
        assert!(text.contains("digests confirm locations"), "{text}");
        assert!(text.contains("restart with full reports"), "{text}");
        // Save again, overwriting the existing files.
        save(&document, &out, &model).unwrap();
        assert_eq!(
            std::fs::read_to_string(&model)
                .unwrap()
                .matches("| Cost |")
                .count(),
            1
        );
    }
}

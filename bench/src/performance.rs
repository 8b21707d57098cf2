//! Generates the handbook's performance page from the data in `bench/results`. After a benchmark
//! has replaced that data, run `UPDATE_EXPECT=1 cargo test -p hadal-bench --lib performance`, and
//! check that the explanations in `performance/page.txt` still hold.

use crate::environment::Environment;
use crate::hdfs::{self, TableId};
use crate::report::Document;
use crate::text_table::{TextReport, TextTable};
use crate::{goals, large_cluster};
use anyhow::{Context, Result};
use std::path::Path;

/// The page's prose. Each `{name}` stands for figures.
const TEMPLATE: &str = include_str!("performance/page.txt");

const RATES: [&str; 5] = ["Workload", "Threads", "Rate", "Speed ratio", "CPU ratio"];
const RATIOS: [&str; 3] = ["Workload", "Speed ratio", "CPU ratio"];

/// Renders the page from the data in `results`.
///
/// # Errors
/// Fails if a file, table or column that the page shows is missing.
pub fn page(results: &Path) -> Result<String> {
    let goals = Document::load(&results.join("goals.json"))?;
    let mut page = Page {
        text: TEMPLATE.replace("{machine}", &machine(&goals.environment)),
        machine: machine(&goals.environment),
    };
    page.compare_with_hdfs(results)?;

    let interfaces = TextReport::load(results, "interfaces")?;
    page.show("interfaces", table_of(&interfaces, 0)?, &interfaces);

    let (table, runs) = large_cluster::hdfs::page::summary(results)?;
    page.fill(
        "large-cluster",
        &table.grid(),
        runs.iter().map(|it| (&it.0, &it.1)),
    );

    let striped = TextReport::load(results, "hdfs-striped")?;
    page.show(
        "striped",
        &select(table_of(&striped, 0)?, &RATES)?,
        &striped,
    );

    let import = TextReport::load(results, "import")?;
    let columns = [
        ("time", "(total)"),
        ("NameNode memory", "NameNode RSS"),
        ("DataNode memory", "DataNode RSS"),
    ];
    let table = pivot(
        table_of(&import, 0)?,
        &["figure", "load", "median", "unit"],
        &columns,
    )?;
    page.show("import", &table, &import);

    let s3 = TextReport::load(results, "s3")?;
    let columns = [
        "Operation",
        "Load",
        "Unit",
        "Hadal",
        "SeaweedFS",
        "MinIO",
        "MinIO, one server",
    ];
    let mut table = select(table_of(&s3, 0)?, &columns)?;
    table.rows.retain(|row| row[0] != "list a random page");
    page.show("s3", &table, &s3);

    let network = TextReport::load(results, "network")?;
    let same = |name| (name, name);
    let cpu = pivot(
        table_of(&network, 0)?,
        &["figure", "load", "CPU-s per"],
        &["MTU 1500", "MTU 9000"].map(same),
    )?;
    page.text = page.text.replace("{network-cpu}", &cpu.grid());
    let links = pivot(
        table_of(&network, 1)?,
        &["load", "figure", "median", "unit"],
        &["QUIC", "TCP"].map(same),
    )?;
    page.show("network-links", &links, &network);

    let backends = TextReport::load(results, "backends")?;
    page.show(
        "backends",
        &slowest_rows(table_of(&backends, 0)?)?,
        &backends,
    );

    let fairness = TextReport::load(results, "fairness")?;
    let verdicts = select(table_of(&fairness, 0)?, &["Verdict"])?.rows;
    let passed = verdicts.iter().filter(|it| it[0] == "passed").count();
    let text = format!("{passed} of {} cases passed.", verdicts.len());
    page.fill("fairness", &text, [origin(&fairness)]);

    let columns = ["workload", "goal", "Hadal", "vs. goal"];
    let all = goals::table(&goals);
    let mut table = select(&all, &columns)?;
    // Each of these goals also has a row for a larger size.
    let is_redundant = |row: &[String]| row[0].contains(", 1 M") && row[3].starts_with("met");
    table.rows.retain(|row| !is_redundant(row));
    page.fill(
        "goals",
        format!("{}\n\n{}", table.grid(), all.notes.join(" ")).trim_end(),
        [(&goals.command, &goals.environment)],
    );
    Ok(page.text)
}

struct Page {
    text: String,
    /// The machine that the introduction names. A run on any other machine names its own.
    machine: String,
}

impl Page {
    /// Replaces `{name}` with `figures`, followed by the commands and builds that produced them.
    fn fill<'a>(
        &mut self,
        name: &str,
        figures: &str,
        runs: impl IntoIterator<Item = (&'a String, &'a Environment)>,
    ) {
        let mut sources = Vec::new();
        for (command, environment) in runs {
            let mut details = format!("{}, {}", environment.hadal, environment.date);
            if machine(environment) != self.machine {
                details += &format!(", on {}", machine(environment));
            }
            let source = format!("`hadal-bench {command}` ({details})");
            if !sources.contains(&source) {
                sources.push(source);
            }
        }
        let text = format!("{figures}\n\nFrom {}.", sources.join(",\n"));
        self.text = self.text.replace(&format!("{{{name}}}"), &text);
    }

    fn show(&mut self, name: &str, table: &TextTable, report: &TextReport) {
        self.fill(name, &table.grid(), [origin(report)]);
    }

    fn compare_with_hdfs(&mut self, results: &Path) -> Result<()> {
        use TableId::{
            Defaults, Hbase, Jumbo, Latest, Local, Reports, Spark, Spinning, Synced, Unsynced,
        };
        let plain = hdfs::Results::load(results, false)?;
        let main = [Defaults, Synced, Unsynced];
        self.combine("hdfs", &plain, &main, &RATES)?;
        self.combine("latest", &plain, &[Latest], &RATES)?;
        self.combine("spinning", &plain, &[Spinning], &RATES)?;
        let others = [Spark, Hbase, Local, Jumbo, Reports];
        self.combine("setups", &plain, &others, &RATES)?;
        let private = hdfs::Results::load(results, true)?;
        self.combine("privacy", &private, &[Defaults], &RATIOS)?;

        let columns = ["Workload", "Figure", "Hadal", "Target", "Result"];
        let mut missed = TextTable::new("", &columns[..4]);
        for &id in main.iter().chain(&[Spinning]).chain(&others) {
            if let Some(targets) = plain.report(id)?.tables.get(1) {
                let mut rows = select(targets, &columns)?.rows;
                rows.retain_mut(|row| row.pop().is_some_and(|verdict| verdict != "met"));
                add_group(&mut missed, id, rows);
            }
        }
        self.text = self.text.replace("{missed}", &missed.grid());
        Ok(())
    }

    /// Shows several tables of the comparison with HDFS as one.
    fn combine(
        &mut self,
        name: &str,
        results: &hdfs::Results,
        ids: &[TableId],
        columns: &[&str],
    ) -> Result<()> {
        let (mut table, mut reports) = (TextTable::new("", columns), Vec::new());
        for &id in ids {
            let report = results.report(id)?;
            add_group(&mut table, id, select(table_of(&report, 0)?, columns)?.rows);
            reports.push(report);
        }
        self.fill(name, &table.grid(), reports.iter().map(origin));
        Ok(())
    }
}

/// Appends `rows`, if there are any, under a row that names their conditions.
fn add_group(table: &mut TextTable, id: TableId, rows: Vec<Vec<String>>) {
    let caption = match id {
        TableId::Synced => "Both sync on close",
        TableId::Defaults => "Both at their defaults",
        TableId::Unsynced => "Neither syncs on close",
        TableId::Spinning => "Spinning disks",
        TableId::Hbase => "HBase",
        TableId::Spark => "Spark",
        TableId::Local => "Client on a DataNode",
        TableId::Reports => "Full block reports",
        TableId::Jumbo => "MTU 9000",
        TableId::Latest => "HDFS 3.5.0",
    };
    if !rows.is_empty() {
        table.push([format!("**{caption}**")]);
        table.rows.extend(rows);
    }
}

fn machine(environment: &Environment) -> String {
    let Environment {
        cores,
        processor,
        memory_mib,
        filesystem,
        kernel,
        ..
    } = environment;
    let profile = environment.profile.as_deref().unwrap_or("release");
    format!(
        "{cores} cores ({processor}), {memory_mib} MiB, {filesystem} and Linux {kernel}, with Cargo's `{profile}` profile"
    )
}

fn origin(report: &TextReport) -> (&String, &Environment) {
    (&report.command, &report.environment)
}

fn table_of(report: &TextReport, index: usize) -> Result<&TextTable> {
    (report.tables.get(index)).with_context(|| format!("`{}` lacks a table", report.command))
}

/// Returns only the named columns, in that order.
fn select(table: &TextTable, columns: &[&str]) -> Result<TextTable> {
    let position = |name: &&str| {
        let index = table.columns.iter().position(|it| it == name);
        index.with_context(|| format!("{} has no column {name}", table.title))
    };
    let indexes = columns.iter().map(position).collect::<Result<Vec<_>>>()?;
    let mut selected = TextTable::new(&table.title, columns);
    for row in &table.rows {
        selected.push(indexes.iter().map(|&index| &row[index]));
    }
    Ok(selected)
}

/// Puts related rows side by side. The first of the `source` columns identifies the new row, the
/// second selects the new column, and the others make up the cell. Each of the new `columns` has a
/// heading, and the suffix that selects it.
fn pivot(table: &TextTable, source: &[&str], columns: &[(&str, &str)]) -> Result<TextTable> {
    let mut result = TextTable::new(&table.title, &source[..1]);
    (result.columns).extend(columns.iter().map(|it| it.0.to_owned()));
    for row in select(table, source)?.rows {
        let Some(column) = columns.iter().position(|it| row[1].ends_with(it.1)) else {
            continue;
        };
        let known = result.rows.iter().position(|it| it[0] == row[0]);
        let index = known.unwrap_or_else(|| {
            result.push(
                [row[0].as_str()]
                    .into_iter()
                    .chain(columns.iter().map(|_| "")),
            );
            result.rows.len() - 1
        });
        result.rows[index][1 + column] = row[2..].join(" ");
    }
    Ok(result)
}

/// Returns the row of each benchmark in which threads do worst, apart from the hardware's limits.
fn slowest_rows(backends: &TextTable) -> Result<TextTable> {
    let columns = ["Benchmark", "Figure", "Load", "Speed", "CPU time"];
    let mut all = select(backends, &columns)?.rows;
    all.retain(|row| !row[1].starts_with("limit:"));
    let speed = |row: &[String]| row[3].parse().unwrap_or(f64::INFINITY);
    let mut slowest = TextTable::new(&backends.title, &columns);
    for rows in all.chunk_by(|a, b| a[0] == b[0]) {
        let row = rows.iter().min_by(|a, b| speed(a).total_cmp(&speed(b)));
        slowest.rows.extend(row.cloned());
    }
    Ok(slowest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_handbook_shows_the_saved_results() {
        let page = page(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/results"))).unwrap();
        assert!(!page.contains('{'), "a placeholder was not filled:\n{page}");
        expect_test::expect_file!["../../nodes/docs/handbook/performance.md"].assert_eq(&page);
    }
}

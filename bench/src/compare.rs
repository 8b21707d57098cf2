//! Compares two results side by side.

use crate::report::{Better, Document, Row, amount};
use comfy_table::{CellAlignment, Table, presets};

/// A row that appears in one or both results.
#[derive(Clone, PartialEq, Debug)]
pub struct Pair<'a> {
    /// The name of the benchmark.
    pub benchmark: &'a str,
    /// The row from the first result, if present.
    pub first: Option<&'a Row>,
    /// The row from the second result, if present.
    pub second: Option<&'a Row>,
}

impl Pair<'_> {
    /// Returns the improvement factor of the second result over the first. A value above 1 is
    /// always an improvement, regardless of the unit.
    #[must_use]
    pub fn gain(&self) -> Option<f64> {
        let (first, second) = (self.first?, self.second?);
        let (numerator, denominator) = match second.better {
            Better::Higher => (second.median, first.median),
            Better::Lower => (first.median, second.median),
        };
        (denominator != 0.0).then(|| numerator / denominator)
    }
}

/// Pairs up rows that have the same benchmark, figure and load. Rows from the first result come
/// first, followed by rows that appear only in the second.
#[must_use]
pub fn pairs<'a>(first: &'a Document, second: &'a Document) -> Vec<Pair<'a>> {
    let left: Vec<(&str, &Row)> = rows(first).collect();
    let right: Vec<(&str, &Row)> = rows(second).collect();
    let same = |a: &(&str, &Row), b: &(&str, &Row)| {
        (a.0, &a.1.figure, &a.1.load, &a.1.unit) == (b.0, &b.1.figure, &b.1.load, &b.1.unit)
    };
    let mut pairs: Vec<Pair<'a>> = left
        .iter()
        .map(|left_row| Pair {
            benchmark: left_row.0,
            first: Some(left_row.1),
            second: right
                .iter()
                .find(|right_row| same(left_row, right_row))
                .map(|(_, row)| *row),
        })
        .collect();
    let only_right = right
        .iter()
        .filter(|right_row| !left.iter().any(|left_row| same(left_row, right_row)));
    pairs.extend(only_right.map(|(benchmark, row)| Pair {
        benchmark,
        first: None,
        second: Some(row),
    }));
    pairs
}

fn rows(document: &Document) -> impl Iterator<Item = (&str, &Row)> {
    let benchmarks = document.benchmarks.iter();
    benchmarks.flat_map(|benchmark| {
        benchmark
            .rows
            .iter()
            .map(|row| (benchmark.name.as_str(), row))
    })
}

/// Formats the comparison as a table. The `ratio` column is the improvement factor of B over A. The
/// p99 and CPU columns are plain B / A ratios, so lower is better.
#[must_use]
pub fn table(first: &Document, second: &Document) -> String {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header([
        "benchmark",
        "figure",
        "load",
        "A",
        "B",
        "ratio",
        "p99 B/A",
        "CPU B/A",
    ]);
    for pair in pairs(first, second) {
        let Some(row) = pair.first.or(pair.second) else {
            continue;
        };
        let format_median =
            |row: Option<&Row>| row.map_or_else(|| "-".into(), |row| amount(row.median, &row.unit));
        let ratio = |take: fn(&Row) -> Option<f64>| {
            let (first, second) = (pair.first.and_then(take), pair.second.and_then(take));
            match (first, second) {
                (Some(first), Some(second)) if first != 0.0 => format!("{:.2}", second / first),
                _ => String::new(),
            }
        };
        table.add_row([
            pair.benchmark.to_owned(),
            row.figure.clone(),
            row.load.clone(),
            format_median(pair.first),
            format_median(pair.second),
            pair.gain()
                .map_or_else(String::new, |gain| format!("{gain:.2}")),
            ratio(|row| row.latency.as_ref().map(|latency| latency.p99_us)),
            ratio(|row| row.cpu.as_ref().map(|cpu| cpu.seconds)),
        ]);
    }
    for column in 3..8 {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    format!(
        "A: {}\nB: {}\n{table}\n",
        first.environment.line(),
        second.environment.line()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::{document, row};

    #[test]
    fn gain_above_one_means_improvement_for_any_unit() {
        let a = document(vec![
            row("mkdirs", &[10.0, 10.0, 10.0], Better::Higher),
            row("append", &[200.0, 200.0, 200.0], Better::Lower),
        ]);
        let b = document(vec![
            row("append", &[100.0, 100.0, 100.0], Better::Lower),
            row("mkdirs", &[40.0, 40.0, 40.0], Better::Higher),
        ]);
        let gains: Vec<_> = pairs(&a, &b).iter().map(Pair::gain).collect();
        assert_eq!(gains, [Some(4.0), Some(2.0)]);
        let reverse_gains: Vec<_> = pairs(&b, &a).iter().map(Pair::gain).collect();
        assert_eq!(reverse_gains, [Some(0.5), Some(0.25)]);
    }

    #[test]
    fn unmatched_rows_are_shown_without_a_ratio() {
        let a = document(vec![row("mkdirs", &[10.0], Better::Higher)]);
        let b = document(vec![row("rename", &[10.0], Better::Higher)]);
        let pairs = pairs(&a, &b);
        assert_eq!(pairs.len(), 2);
        assert!(pairs[0].second.is_none() && pairs[1].first.is_none());
        assert!(pairs.iter().all(|pair| pair.gain().is_none()));
        let text = table(&a, &b);
        assert!(text.contains("mkdirs") && text.contains("rename"));
    }

    #[test]
    fn rows_with_different_loads_are_not_paired() {
        let a = document(vec![row("mkdirs", &[10.0], Better::Higher)]);
        let mut b = a.clone();
        b.benchmarks[0].rows[0].load = "1 caller".into();
        assert!(pairs(&a, &b).iter().all(|pair| pair.gain().is_none()));
    }

    #[test]
    fn zero_baseline_has_no_gain() {
        let a = document(vec![row("mkdirs", &[0.0], Better::Higher)]);
        assert_eq!(pairs(&a, &a)[0].gain(), None);
    }
}

//! The figures that Hadal aims for in the comparison.

use super::disks::BYTES_PER_SECOND;
use super::plan::TableId::{self, Defaults, Hbase, Spinning, Synced, Unsynced};
use super::results::{Comparison, Measurement};
use crate::text_table::TextTable;
use Figure::{CpuRatio, Seeks, SpeedRatio, TransferShare};

#[derive(Clone, Copy, Debug)]
enum Figure {
    SpeedRatio,
    CpuRatio,
    /// `replicas` is the number that each operation reads or writes.
    TransferShare {
        replicas: f64,
    },
    Seeks {
        replicas: f64,
    },
}

/// A table, a workload, one of its figures, and the worst value that meets the target.
const TARGETS: [(TableId, &str, Figure, f64); 23] = [
    (Synced, "write", SpeedRatio, 1.4),
    (Synced, "write", CpuRatio, 1.2),
    (Synced, "write-8", SpeedRatio, 1.4),
    (Synced, "write-8", CpuRatio, 1.2),
    // Parity is out of reach on two cores. An `hflush` takes 16 system calls where a chain of three
    // nodes needs 15, and HDFS does not encrypt. 0.5.0 reaches 0.76 to 0.86, and must stay there.
    (Defaults, "hflush", SpeedRatio, 0.76),
    (Defaults, "hflush", CpuRatio, 1.0),
    (Defaults, "hflush-16", SpeedRatio, 1.4),
    (Defaults, "hflush-16", CpuRatio, 1.8),
    (Defaults, "create", CpuRatio, 2.5),
    (Defaults, "mkdirs", CpuRatio, 2.5),
    (Defaults, "read-own-client", SpeedRatio, 0.8),
    (Defaults, "read-own-client", CpuRatio, 0.9),
    (Unsynced, "write", SpeedRatio, 1.0),
    (Unsynced, "write", CpuRatio, 1.0),
    (Unsynced, "write-8", SpeedRatio, 1.0),
    (Unsynced, "write-8", CpuRatio, 1.0),
    (Spinning, "read-8", TransferShare { replicas: 1.0 }, 70.0),
    (Spinning, "write-8", TransferShare { replicas: 3.0 }, 90.0),
    (Spinning, "medium-write", Seeks { replicas: 3.0 }, 1.5),
    (Spinning, "small-write", Seeks { replicas: 3.0 }, 0.3),
    (Spinning, "small-read", Seeks { replicas: 1.0 }, 0.3),
    (Hbase, "hbase-write", SpeedRatio, 1.0),
    (Hbase, "hbase-write", CpuRatio, 1.1),
];

impl Figure {
    fn name(self) -> &'static str {
        match self {
            SpeedRatio => "Speed ratio",
            CpuRatio => "CPU ratio",
            TransferShare { .. } => "Percent of disk time spent transferring",
            Seeks { .. } => "Seeks per replica",
        }
    }

    /// Returns the values for Hadal and HDFS.
    fn of(self, row: &Comparison) -> [f64; 2] {
        let bytes = row.amount * 1e6;
        let disks = |run: &Measurement| run.disks.expect("the table has modeled disks");
        match self {
            SpeedRatio => [row.speed_ratio(), 1.0],
            CpuRatio => [row.cpu_ratio(), 1.0],
            TransferShare { replicas } => row.medians(|run| {
                // Bytes that nobody asked for, such as wasted read-ahead, must not count.
                let useful = (bytes * replicas).min(disks(run).bytes as f64);
                100.0 * useful / BYTES_PER_SECOND / disks(run).busy_seconds
            }),
            Seeks { replicas } => {
                row.medians(|run| disks(run).seeks as f64 / replicas / row.operations as f64)
            }
        }
    }
}

/// Compares a table's rows with their targets, or returns `None` if they have none.
pub(super) fn render(table: TableId, rows: &[Comparison]) -> Option<TextTable> {
    let line = |(id, name, figure, target): (TableId, &str, Figure, f64)| {
        let row = rows.iter().find(|row| id == table && row.name == name)?;
        let [hadal, hdfs] = figure.of(row);
        let (bound, is_met) = match figure {
            Seeks { .. } => ("at most", hadal <= target),
            SpeedRatio | CpuRatio | TransferShare { .. } => ("at least", hadal >= target),
        };
        let verdict = if is_met { "met" } else { "**missed**" };
        Some([
            name.to_owned(),
            figure.name().into(),
            format!("{hadal:.2}"),
            format!("{hdfs:.2}"),
            format!("{bound} {target}"),
            verdict.into(),
        ])
    };
    let columns = ["Workload", "Figure", "Hadal", "HDFS", "Target", "Result"];
    let mut targets = TextTable::new("Targets", &columns);
    for cells in TARGETS.into_iter().filter_map(line) {
        targets.push(cells);
    }
    (!targets.rows.is_empty()).then_some(targets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hdfs::disks::DiskWork;

    #[test]
    fn every_target_is_shown_and_judged_in_the_right_direction() {
        let run = Measurement {
            seconds: 1.0,
            cpu_seconds: 0.5,
            disks: Some(DiskWork {
                busy_seconds: 6.5,
                seeks: 120,
                flushes: 0,
                bytes: 1_300_000_000,
            }),
            ..Measurement::default()
        };
        let table = |id: TableId| {
            let mut rows: Vec<_> = id
                .workloads(false)
                .iter()
                .map(Comparison::for_workload)
                .collect();
            for row in &mut rows {
                row.hadal.push(run);
                row.hdfs.push(run);
            }
            let rows = render(id, &rows).unwrap().rows;
            rows.iter()
                .map(|it| it.join(" | ") + "\n")
                .collect::<String>()
        };
        let text = [Defaults, Synced, Unsynced, Spinning, Hbase]
            .map(table)
            .concat();
        assert_eq!(text.matches("| at ").count(), TARGETS.len(), "{text}");
        for expected in [
            "1.00 | at least 0.9 | met",
            "1.00 | at least 1.4 | **missed**",
            "30.97 | at least 70 | **missed**",
            "92.92 | at least 90 | met",
            "0.20 | at most 0.3 | met",
            "0.60 | at most 0.3 | **missed**",
        ] {
            assert!(text.contains(expected), "no {expected} in\n{text}");
        }
    }
}

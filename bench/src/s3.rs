//! `s3`: compares the S3 gateway with SeaweedFS and MinIO, using the same client for all of them.
//!
//! Each load gets new servers, and only one system runs at a time. The client uses HTTP on
//! loopback, with one connection per caller. It signs the headers but not the body, and never uses
//! multipart uploads. A failed PUT is printed and retried, and its time counts.
//!
//! Each object is written once, and later read once and compared. The page cache is not dropped in
//! between. Listings use ListObjectsV2 on empty objects in a single directory.

pub(crate) mod connection;
mod servers;

use crate::cluster::one_worker;
use crate::hosts::Hosts;
use crate::load::{Measured, run_closed_loop, split_evenly};
use crate::report::{BenchmarkResult, Better, Row, Run, number};
use crate::settings::Settings;
use crate::stats::Latencies;
use crate::text_table::TextTable;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use connection::{Connection, PAGE_KEYS};
use futures_util::future::try_join_all;
use harness::Pattern;
use servers::{HOST, Server, System};
use std::ops::Range;
use std::time::Instant;

/// Object sizes by name and in bytes, each with the number of callers and of objects per run.
const TRANSFERS: [(&str, usize, usize, usize); 5] = [
    ("4KiB", 4 << 10, 1, 1_000),
    ("4KiB", 4 << 10, 32, 4_000),
    ("1MiB", 1 << 20, 1, 128),
    ("1MiB", 1 << 20, 8, 256),
    ("256MiB", 256 << 20, 1, 2),
];
/// The name of the listings in `--op`.
const LIST: &str = "list";
/// The size of Hadal's largest bucket. The other systems stop at a tenth of it, because MinIO needs
/// eight inodes and 32 KiB per key.
const KEYS: usize = 1_000_000;
const FILL_CALLERS: usize = 64;

/// Runs the benchmark, and returns one result per system.
///
/// # Errors
/// Fails without root, or if a server does not start or gives a wrong response.
pub fn run(settings: &Settings) -> Result<Vec<BenchmarkResult>> {
    for name in &settings.operations {
        ensure!(
            name == LIST || TRANSFERS.iter().any(|(size, ..)| size == name),
            "unknown --op {name}: use 4KiB, 1MiB, 256MiB or {LIST}"
        );
    }
    Hosts::create(1500)?.within(HOST, || compare(settings))?
}

fn compare(settings: &Settings) -> Result<Vec<BenchmarkResult>> {
    let mut results = Vec::new();
    for system in System::ALL {
        results.push(BenchmarkResult {
            name: system.name().into(),
            notes: vec![system.describe(settings)?],
            rows: Vec::new(),
        });
    }
    let runtime = one_worker()?;
    // The systems take turns, so that figures in the same row are measured close together.
    let mut measure = |load: Load| {
        for (system, result) in System::ALL.into_iter().zip(&mut results) {
            if load == Load::Listings && system == System::HadalUnsynced {
                continue;
            }
            eprintln!("{}: {load:?}", system.name());
            let rows = runtime.block_on(load.measure(system, settings));
            result.rows.extend(rows.context(system.name())?);
        }
        anyhow::Ok(())
    };
    for (size, bytes, callers, objects) in TRANSFERS {
        if settings.selects(size) {
            let objects = settings.files.map_or(objects, |files| files.min(objects));
            measure(Load::Transfers(Transfers {
                size,
                bytes,
                callers,
                objects,
            }))?;
        }
    }
    if settings.selects(LIST) {
        measure(Load::Listings)?;
    }
    Ok(results)
}

/// What one server is started for.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Load {
    Transfers(Transfers),
    Listings,
}

impl Load {
    async fn measure(self, system: System, settings: &Settings) -> Result<Vec<Row>> {
        let server = Server::start(system, settings).await?;
        match self {
            Self::Transfers(transfers) => transfers.measure(&server, settings).await,
            Self::Listings => {
                let keys = settings.files.unwrap_or(KEYS);
                let mut sizes = vec![PAGE_KEYS, PAGE_KEYS.max(keys / 10)];
                sizes.extend((system == System::Hadal).then_some(PAGE_KEYS.max(keys)));
                sizes.dedup();
                listings(&server, &sizes, settings).await
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Transfers {
    size: &'static str,
    bytes: usize,
    callers: usize,
    objects: usize,
}

impl Transfers {
    async fn measure(self, server: &Server, settings: &Settings) -> Result<Vec<Row>> {
        let body = Bytes::from(Pattern(0).bytes(0, self.bytes));
        let (unit, cpu_per, scale) = if self.bytes < 1 << 20 {
            ("objects/s", "1000 objects", 1.0)
        } else {
            ("MiB/s", "1000 MiB", (self.bytes >> 20) as f64)
        };
        let mut rows = Vec::new();
        for (method, is_put) in [("PUT", true), ("GET", false)] {
            let runs = repeat(server, settings, scale, async |run| {
                let keys = run * self.objects..(run + 1) * self.objects;
                transfer(server, is_put, keys, self.callers, &body).await
            })
            .await?;
            let figure = format!("{method} {}", self.size);
            let load = format!("{} at a time", self.callers);
            rows.push(Row::new(
                figure,
                load,
                (unit, Better::Higher),
                cpu_per,
                &runs,
            )?);
        }
        Ok(rows)
    }
}

/// Keys sort in the order of their numbers.
fn key(number: usize) -> String {
    format!("part-{number:010}.parquet")
}

/// Writes `body` to each of the keys, or reads and compares it.
async fn transfer(
    server: &Server,
    is_put: bool,
    keys: Range<usize>,
    callers: usize,
    body: &Bytes,
) -> Result<Measured> {
    let connections = try_join_all((0..callers).map(|_| server.connect())).await?;
    run_closed_loop(
        split_evenly(keys.map(key).collect(), callers),
        |caller| (connections[caller].clone(), body.clone()),
        move |(connection, body): (Connection, Bytes), key: String| async move {
            if is_put {
                connection.put(&key, body).await
            } else {
                connection.get(&key, &body).await
            }
        },
    )
    .await
}

/// Grows the bucket to each of the sizes, and lists it.
async fn listings(server: &Server, sizes: &[usize], settings: &Settings) -> Result<Vec<Row>> {
    let (mut rows, mut filled) = (Vec::new(), 0);
    for &keys in sizes {
        transfer(server, true, filled..keys, FILL_CALLERS, &Bytes::new()).await?;
        filled = keys;
        for (figure, is_random) in [("list the next page", false), ("list a random page", true)] {
            let mut cursor = Cursor::default();
            let runs = repeat(server, settings, 1.0, async |_| {
                let connection = server.connect().await?;
                let (start, mut latencies) = (Instant::now(), Latencies::default());
                while start.elapsed() < settings.time {
                    if is_random {
                        cursor.jump(keys);
                    }
                    let sent = Instant::now();
                    cursor.read_page(&connection, keys).await?;
                    latencies.record(sent.elapsed());
                }
                Ok(Measured {
                    operations: latencies.count(),
                    elapsed: start.elapsed(),
                    latencies,
                })
            })
            .await?;
            let unit = ("pages/s", Better::Higher);
            rows.push(Row::new(
                figure,
                format!("{keys} keys"),
                unit,
                "1000 pages",
                &runs,
            )?);
        }
    }
    Ok(rows)
}

/// A position in the listing of a bucket.
#[derive(Default)]
struct Cursor {
    next_key: usize,
    token: Option<String>,
}

impl Cursor {
    /// Moves to a distant key that a full page follows.
    fn jump(&mut self, keys: usize) {
        const STRIDE: usize = 618_031;
        self.next_key = (self.next_key + STRIDE) % (keys - PAGE_KEYS + 1);
        self.token = None;
    }

    /// Reads and checks a page. After the last page, the cursor starts over.
    async fn read_page(&mut self, connection: &Connection, keys: usize) -> Result<()> {
        let position = match self.token.take() {
            Some(token) => Some(("continuation-token", token)),
            None => self
                .next_key
                .checked_sub(1)
                .map(|last| ("start-after", key(last))),
        };
        let page = connection.list(position).await?;
        let (first, count) = (key(self.next_key), PAGE_KEYS.min(keys - self.next_key));
        ensure!(
            page.first_key.as_ref() == Some(&first) && page.keys == count,
            "expected {count} keys from {first}, but got {page:?}"
        );
        self.next_key = (self.next_key + count) % keys;
        self.token = page.token.filter(|_| self.next_key != 0);
        Ok(())
    }
}

/// Runs a warm-up and the measured runs. An operation counts as `scale` units, and the CPU time is
/// per 1,000 units.
async fn repeat(
    server: &Server,
    settings: &Settings,
    scale: f64,
    mut load: impl AsyncFnMut(usize) -> Result<Measured>,
) -> Result<Vec<Run>> {
    let mut runs = Vec::new();
    for run in 0..=settings.runs {
        crate::device::wait_until_idle(&settings.dir)?;
        let before = server.cpu_seconds()?;
        let measured = load(run).await?;
        let cpu = server.cpu_seconds()? - before;
        runs.push(Run {
            value: measured.per_second() * scale,
            cpu: Some(cpu * 1e3 / (measured.operations as f64 * scale)),
            latencies: Some(measured.latencies),
        });
    }
    Ok(runs.split_off(1))
}

/// Puts the results of [`run`] side by side.
#[must_use]
pub fn summary(results: &[BenchmarkResult]) -> TextTable {
    let mut table = TextTable::new("Summary", &["Operation", "Load", "Unit"]);
    (table.columns).extend(results.iter().map(|it| it.name.clone()));
    table.notes.push(format!(
        "Higher rates are better. In parentheses: CPU milliseconds per object, MiB or page of {PAGE_KEYS} keys.\n\
         The systems differ in durability, as the notes under their tables explain."
    ));
    for row in results.iter().take(1).flat_map(|hadal| &hadal.rows) {
        let mut cells = vec![row.figure.clone(), row.load.clone(), row.unit.clone()];
        for result in results {
            let mut rows = result.rows.iter();
            cells.push(
                match rows.find(|it| it.figure == row.figure && it.load == row.load) {
                    Some(Row {
                        median,
                        cpu: Some(cpu),
                        ..
                    }) => format!("{} ({})", number(*median), number(cpu.seconds)),
                    _ => "not measured".into(),
                },
            );
        }
        table.push(cells);
    }
    table
}

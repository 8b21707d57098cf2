//! The calls of each row. Every interface gets the same ones.

/// The directory of all files, which is also the S3 bucket.
pub(super) const ROOT: &str = "/buckets/bench";
pub(super) const SMALL_BYTES: u64 = 4 << 10;
pub(super) const LARGE_BYTES: u64 = 128 << 20;
/// The number of small files in each of the directories that are read.
const DIRECTORIES: [u64; 2] = [10, 1000];
const LARGE_FILE: &str = "large";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Stat,
    List,
    Write,
    Read,
    /// Reads [`SMALL_BYTES`] from a file that stays open, if the interface has open files.
    ReadAt,
    /// Appends `-renamed` to the name.
    Rename,
    Delete,
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) operation: Operation,
    /// The path, relative to [`ROOT`].
    pub(super) key: String,
    /// The file's length, the directory's number of entries, or the offset of a positioned read.
    pub(super) number: u64,
}

impl Call {
    pub(super) fn new(operation: Operation, key: impl Into<String>, number: u64) -> Self {
        Self {
            operation,
            key: key.into(),
            number,
        }
    }

    fn on_small_file(operation: Operation, index: u64) -> Self {
        Self::new(operation, format!("1000/{}", index % 1000), SMALL_BYTES)
    }

    pub(super) fn path(&self) -> String {
        format!("{ROOT}/{}", self.key)
    }
}

/// Returns the calls that create the files that the rows read.
pub(super) fn fixtures() -> Vec<Call> {
    let keys = |size: u64| (0..size).map(move |index| format!("{size}/{index}"));
    let small = DIRECTORIES.into_iter().flat_map(keys);
    let small = small.map(|key| Call::new(Operation::Write, key, SMALL_BYTES));
    small
        .chain([Call::new(Operation::Write, LARGE_FILE, LARGE_BYTES)])
        .collect()
}

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) count: u64,
    /// Returns the call with an index. New files go to the given directory.
    pub(super) call: fn(&str, u64) -> Call,
}

pub(super) const MIXED: &str = "95% reads";

/// In the order in which they run. `rename` and `delete` use the files of earlier rows.
pub(super) const ROWS: [Row; 12] = {
    use Operation::{Delete, List, Read, ReadAt, Rename, Stat, Write};
    const fn row(name: &'static str, count: u64, call: fn(&str, u64) -> Call) -> Row {
        Row { name, count, call }
    }
    [
        row("stat", 4000, |_, at| Call::on_small_file(Stat, at)),
        row("list 10", 2000, |_, _| Call::new(List, "10", 10)),
        row("list 1,000", 200, |_, _| Call::new(List, "1000", 1000)),
        row("create", 1000, |dir, at| {
            Call::new(Write, format!("{dir}/empty{at}"), 0)
        }),
        row("write 4 KiB", 400, |dir, at| {
            Call::new(Write, format!("{dir}/small{at}"), SMALL_BYTES)
        }),
        row("read 4 KiB", 1000, |_, at| Call::on_small_file(Read, at)),
        row("write 128 MiB", 1, |dir, _| {
            Call::new(Write, format!("{dir}/large"), LARGE_BYTES)
        }),
        row("read 128 MiB", 1, |_, _| {
            Call::new(Read, LARGE_FILE, LARGE_BYTES)
        }),
        row("positioned read", 2000, |_, at| {
            Call::new(
                ReadAt,
                LARGE_FILE,
                at * 61_803_399 % (LARGE_BYTES - SMALL_BYTES),
            )
        }),
        row(MIXED, 2000, |dir, at| match at % 20 {
            0 => Call::new(Write, format!("{dir}/mixed{at}"), SMALL_BYTES),
            1..=3 => Call::new(List, "10", 10),
            4..=9 => Call::on_small_file(Read, at),
            _ => Call::on_small_file(Stat, at),
        }),
        row("rename", 1000, |dir, at| {
            Call::new(Rename, format!("{dir}/empty{at}"), 0)
        }),
        row("delete", 400, |dir, at| {
            Call::new(Delete, format!("{dir}/small{at}"), 0)
        }),
    ]
};

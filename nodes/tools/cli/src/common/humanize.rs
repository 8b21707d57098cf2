//! Formats numbers, times and tables the way Hadoop does.

use chrono::{DateTime, Local, Utc};

pub(crate) use hadal_types::{percent, plural};

const UNITS: [(char, u32); 6] = [
    ('K', 10),
    ('M', 20),
    ('G', 30),
    ('T', 40),
    ('P', 50),
    ('E', 60),
];

/// Formats a number with a binary prefix, like Hadoop's `TraditionalBinaryPrefix.long2String`:
/// `512`, `1 K`, `1.5 K`.
pub(crate) fn binary(number: u64, unit: &str, decimals: usize) -> String {
    let Some(mut index) = UNITS.iter().rposition(|(_, shift)| number >= 1u64 << shift) else {
        return match unit {
            "" => number.to_string(),
            _ => format!("{number} {unit}"),
        };
    };
    let shift = UNITS[index].1;
    let text = if number & ((1u64 << shift) - 1) == 0 {
        (number >> shift).to_string()
    } else {
        let scaled = |shift: u32| format!("{:.decimals$}", number as f64 / (1u64 << shift) as f64);
        let rounded = scaled(shift);
        if rounded.starts_with("1024") && index + 1 < UNITS.len() {
            index += 1;
            scaled(UNITS[index].1)
        } else {
            rounded
        }
    };
    format!("{text} {}{unit}", UNITS[index].0)
}

/// Parses a number with an optional binary prefix, such as `512` or `3p`. As in Hadoop, the result
/// must fit in a Java `long`.
pub(crate) fn parse_binary(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let mut units = UNITS.into_iter();
    let prefixed = units.find_map(|(unit, shift)| Some((text.strip_suffix(unit)?, shift)));
    let (digits, shift) = prefixed.unwrap_or((text.as_str(), 0));
    let number = digits.parse::<i64>().ok()?.checked_mul(1 << shift)?;
    u64::try_from(number).ok()
}

/// Formats a size for a listing, either in bytes or, with `-h`, as `1.5 K`.
pub(crate) fn size(bytes: u64, human: bool) -> String {
    if human {
        binary(bytes, "", 1)
    } else {
        bytes.to_string()
    }
}

/// Formats a size for a report: `1536 (1.50 KB)`.
pub(crate) fn report_size(bytes: u64) -> String {
    format!("{bytes} ({})", binary(bytes, "B", 2))
}

/// Formats a local time for a listing: `2026-11-21 00:04`.
pub(crate) fn listing_time(ms: u64) -> String {
    local(ms).format("%Y-%m-%d %H:%M").to_string()
}

/// Formats a local time for a report: `Sat Nov 21 00:04:05 UTC 2026`.
pub(crate) fn report_time(ms: u64) -> String {
    let time = local(ms);
    // Use the format that Java uses for unnamed time zones.
    let zone = match time.offset().local_minus_utc() {
        0 => "UTC".to_owned(),
        _ => time.format("GMT%:z").to_string(),
    };
    time.format(&format!("%a %b %d %H:%M:%S {zone} %Y"))
        .to_string()
}

/// Formats a UTC time for `-stat %y`: `2026-11-21 00:04:05`.
pub(crate) fn stat_time(ms: u64) -> String {
    utc(ms).format("%Y-%m-%d %H:%M:%S").to_string()
}

fn utc(ms: u64) -> DateTime<Utc> {
    i64::try_from(ms)
        .ok()
        .and_then(DateTime::from_timestamp_millis)
        .unwrap_or_default()
}

fn local(ms: u64) -> DateTime<Local> {
    utc(ms).with_timezone(&Local)
}

/// Returns the current time in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    u64::try_from(Utc::now().timestamp_millis()).unwrap_or(0)
}

/// Formats bytes as lowercase hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Formats permission bits, such as `rwxr-xr-t`.
pub(crate) fn permission(bits: u16) -> String {
    let mut text: String = (0..9)
        .map(|index| match bits & (0o400 >> index) {
            0 => '-',
            _ => ['r', 'w', 'x'][index % 3],
        })
        .collect();
    if bits & 0o1000 != 0 {
        text.pop();
        text.push(if bits & 1 == 0 { 'T' } else { 't' });
    }
    text
}

/// A text table with two spaces between columns, like Hadoop's `TableBuilder`.
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
    right_aligned: Vec<bool>,
}

impl Table {
    /// Creates a table with one column per entry in `right_aligned`. A column is right-aligned if
    /// its entry is `true`, and left-aligned otherwise.
    pub(crate) fn new(right_aligned: &[bool]) -> Self {
        Self {
            rows: Vec::new(),
            right_aligned: right_aligned.to_vec(),
        }
    }

    /// Adds a row, which must have one cell per column.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().collect());
    }

    /// Renders the table as lines of text.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines_separated_by("  ")
    }

    /// Like [`Self::lines`], but with a different separator between columns.
    pub(crate) fn lines_separated_by(&self, separator: &str) -> Vec<String> {
        let width = |column: usize| {
            let cells = self.rows.iter().map(|row| row[column].chars().count());
            cells.max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..self.right_aligned.len()).map(width).collect();
        let last = self.right_aligned.len() - 1;
        let line = |row: &Vec<String>| {
            let cells = row.iter().enumerate().map(|(index, cell)| {
                let width = widths[index];
                match (self.right_aligned[index], index == last) {
                    (true, _) => format!("{cell:>width$}"),
                    (false, true) => cell.clone(),
                    (false, false) => format!("{cell:<width$}"),
                }
            });
            cells.collect::<Vec<_>>().join(separator)
        };
        self.rows.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_prefixes_match_hadoop() {
        for (number, text) in [
            (0, "0"),
            (1023, "1023"),
            (1024, "1 K"),
            (1536, "1.5 K"),
            (3_000_000, "2.9 M"),
            (1 << 30, "1 G"),
            ((1 << 20) - 1, "1.0 M"),
            (u64::MAX, "16.0 E"),
        ] {
            assert_eq!(binary(number, "", 1), text, "{number}");
        }
        assert_eq!(binary(24_576, "B", 2), "24 KB");
        assert_eq!(binary(100, "B", 2), "100 B");
        assert_eq!(report_size(1536), "1536 (1.50 KB)");
        assert_eq!(size(1536, false), "1536");
    }

    #[test]
    fn percentage_of_zero_total_is_zero() {
        assert_eq!(percent(1, 0), "0.00%");
        assert_eq!(percent(1, 3), "33.33%");
    }

    #[test]
    fn permissions_show_the_sticky_bit() {
        assert_eq!(permission(0o644), "rw-r--r--");
        assert_eq!(permission(0o1777), "rwxrwxrwt");
        assert_eq!(permission(0o1770), "rwxrwx--T");
    }

    #[test]
    fn stat_times_are_utc() {
        assert_eq!(stat_time(1_795_219_445_678), "2026-11-21 00:04:05");
    }

    #[test]
    fn tables_align_their_columns() {
        let mut table = Table::new(&[true, false, false]);
        table.row(["1".into(), "22".into(), "a".into()]);
        table.row(["333".into(), "4".into(), "bb".into()]);
        assert_eq!(table.lines(), ["  1  22  a", "333  4   bb"]);
    }
}

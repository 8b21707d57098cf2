//! A list of CPUs, in the notation of `taskset -c` and sysfs.

use crate::declare::Form;
use std::fmt;
use std::str::FromStr;

/// The most CPUs that an affinity mask of the C library holds.
const CPUS_MAX: usize = 1024;

/// Distinct CPU numbers in the order given, written as `"0-7,16"`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CpuList(pub Vec<usize>);

impl Form for CpuList {
    const FORM: &'static str = "CPU numbers and ranges, such as `\"0-7,16\"`";
}

impl FromStr for CpuList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut cpus = Vec::new();
        for part in text.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let range = match (first.trim().parse::<usize>(), last.trim().parse()) {
                (Ok(first), Ok(last)) if first <= last && last < CPUS_MAX => first..=last,
                _ => {
                    return Err(format!(
                        "`{part}' is not a CPU or an ascending range of CPUs below {CPUS_MAX}: use a list such as \"0-7,16\""
                    ));
                }
            };
            if let Some(cpu) = cpus.iter().find(|it| range.contains(it)) {
                return Err(format!("CPU {cpu} is listed twice"));
            }
            cpus.extend(range);
        }
        Ok(Self(cpus))
    }
}

impl fmt::Display for CpuList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let runs = self.0.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
        f.write_str(&Vec::from_iter(runs).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_keep_their_order_and_reject_mistakes() {
        let list: CpuList = " 8 - 10, 0,2-2,\n".parse().unwrap();
        assert_eq!(list.0, [8, 9, 10, 0, 2]);
        assert_eq!(list.to_string(), "8-10,0,2");
        assert_eq!("".parse(), Ok(CpuList::default()));
        for bad in ["3-1", "0-3,2", "0-99999999999", "-1", "0 1", "all", "0-7:2"] {
            assert!(bad.parse::<CpuList>().is_err(), "{bad}");
        }
    }
}

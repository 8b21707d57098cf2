//! Parsing and formatting for durations, sizes and other human-readable configuration values.

use crate::cpu_list::CpuList;
use crate::declare::Form;
use crate::web_origin::WebOrigin;
use ipnet::IpNet;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// A duration in milliseconds, written as `"250ms"`, `"3s"`, `"10m"`, `"6h"` or `"0"`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Duration(pub u64);

/// A size in bytes, written as `"512"`, `"64KiB"`, `"128MiB"`, `"1GiB"` or `"2TiB"`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Size(pub u64);

/// How often something happens, written as a [`Duration`] or `"never"`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Period {
    /// Disabled.
    Never,
    /// Once per interval.
    Every(Duration),
}

/// Permission bits to clear on new files, written as an octal number such as `"022"`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Umask(pub u16);

/// An address range such as `"10.1.0.0/16"`, or a single address such as `"10.1.2.3"`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network(pub IpNet);

impl Form for Duration {
    const FORM: &'static str = "a duration, as in `3s`";
}

impl Form for Size {
    const FORM: &'static str = "a size, as in `128MiB`";
}

impl Form for Period {
    const FORM: &'static str = "a duration, as in `3s`, or `never`";
}

impl Form for Umask {
    const FORM: &'static str = "an octal number, as in `022`";
}

const DURATION_UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1000),
    ("ms", 1),
];
const SIZE_UNITS: [(&str, u64); 5] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("B", 1),
];

fn split(text: &str) -> (&str, &str) {
    let text = text.trim();
    let digits = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    (&text[..digits], text[digits..].trim())
}

impl FromStr for Duration {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (digits, unit) = split(text);
        let help = || {
            format!(
                "`{text}' is not a duration: use a number followed by ms, s, m, h or d, as in \"3s\""
            )
        };
        let number: u64 = digits.parse().map_err(|_| help())?;
        let factor = match unit {
            "" if number == 0 => 1,
            _ => {
                DURATION_UNITS
                    .iter()
                    .find(|(name, _)| *name == unit)
                    .ok_or_else(help)?
                    .1
            }
        };
        number.checked_mul(factor).map(Self).ok_or_else(help)
    }
}

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (digits, unit) = split(text);
        let help = || {
            format!(
                "`{text}' is not a size: use a number followed by KiB, MiB, GiB or TiB, as in \"128MiB\""
            )
        };
        let number: u64 = digits.parse().map_err(|_| help())?;
        let unit = match unit.to_ascii_lowercase().as_str() {
            "" | "b" => "B",
            "k" | "kb" | "kib" => "KiB",
            "m" | "mb" | "mib" => "MiB",
            "g" | "gb" | "gib" => "GiB",
            "t" | "tb" | "tib" => "TiB",
            _ => return Err(help()),
        };
        let factor = SIZE_UNITS
            .iter()
            .find(|(name, _)| *name == unit)
            .ok_or_else(help)?
            .1;
        number.checked_mul(factor).map(Self).ok_or_else(help)
    }
}

impl FromStr for Period {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim() {
            "never" => Ok(Self::Never),
            text => match text.parse() {
                Ok(period) => Ok(Self::Every(period)),
                Err(reason) => Err(format!("{reason}, or \"never\"")),
            },
        }
    }
}

impl FromStr for Umask {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match u16::from_str_radix(text, 8) {
            Ok(bits) if bits <= 0o777 => Ok(Self(bits)),
            _ => Err(format!(
                "`{text}' is not an octal number from 000 to 777, as in \"022\""
            )),
        }
    }
}

macro_rules! or_auto {
    ($(#[$doc:meta])* $name:ident($inner:ty), $form:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub struct $name(pub Option<$inner>);

        impl Form for $name {
            const FORM: &'static str = $form;
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text.trim() {
                    "auto" => Ok(Self(None)),
                    text => match text.parse() {
                        Ok(value) => Ok(Self(Some(value))),
                        Err(reason) => Err(format!("{reason}, or \"auto\"")),
                    },
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.0 {
                    Some(value) => write!(f, "{value}"),
                    None => f.write_str("auto"),
                }
            }
        }
    };
}

or_auto! {
    /// A duration, or `None` (written as `"auto"`) to let the node choose.
    AutoDuration(Duration), "a duration, or `auto`"
}

or_auto! {
    /// A size, or `None` (written as `"auto"`) to let the node choose.
    AutoSize(Size), "a size, or `auto`"
}

/// The IP address that a node listens on, or `None` to derive it from the node's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BindHost(pub Option<IpAddr>);

impl Form for BindHost {
    const FORM: &'static str = "an IP address, or empty";
}

impl FromStr for BindHost {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim_matches(['[', ']']) {
            "" => Ok(Self(None)),
            ip => ip.parse().map(|ip| Self(Some(ip))).map_err(|_| {
                format!(
                    "`{text}' is not an IP address: use \"0.0.0.0\" or \"::\" for all interfaces"
                )
            }),
        }
    }
}

impl fmt::Display for BindHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |ip| ip.fmt(f))
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let single = text.parse::<IpAddr>().map(IpNet::from);
        match single.or_else(|_| text.parse::<IpNet>()) {
            Ok(network) => Ok(Self(network)),
            Err(_) => Err(format!(
                "`{text}' is not a network: use an IP address with an optional prefix length, as in \"10.1.0.0/16\""
            )),
        }
    }
}

fn format_with_unit(f: &mut fmt::Formatter<'_>, value: u64, units: &[(&str, u64)]) -> fmt::Result {
    for (name, factor) in units {
        if value > 0 && value.is_multiple_of(*factor) {
            return write!(f, "{}{name}", value / factor);
        }
    }
    write!(f, "{value}")
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        format_with_unit(f, self.0, &DURATION_UNITS)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        format_with_unit(f, self.0, &SIZE_UNITS)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Never => f.write_str("never"),
            Self::Every(period) => period.fmt(f),
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Umask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:03o}", self.0)
    }
}

macro_rules! as_text {
    ($($ty:ident),*) => {$(
        impl Serialize for $ty {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $ty {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                text.parse().map_err(D::Error::custom)
            }
        }
    )*};
}

as_text!(
    AutoDuration,
    AutoSize,
    BindHost,
    CpuList,
    Duration,
    Size,
    Period,
    Umask,
    Network,
    WebOrigin
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_units() {
        for (text, ms) in [
            ("3s", 3000),
            ("250ms", 250),
            ("10m", 600_000),
            ("6h", 21_600_000),
            ("0", 0),
        ] {
            assert_eq!(text.parse::<Duration>(), Ok(Duration(ms)));
        }
        for (text, bytes) in [
            ("128MiB", 128 << 20),
            ("1 KiB", 1024),
            ("64k", 65_536),
            ("512", 512),
            ("0", 0),
        ] {
            assert_eq!(text.parse::<Size>(), Ok(Size(bytes)));
        }
        assert_eq!("never".parse(), Ok(Period::Never));
        assert_eq!("0".parse(), Ok(Period::Every(Duration(0))));
        assert_eq!("027".parse(), Ok(Umask(0o027)));
        assert_eq!(Umask(0o007).to_string(), "007");
        for (text, network) in [("10.1.0.0/16", "10.1.0.0/16"), ("::1", "::1/128")] {
            assert_eq!(text.parse::<Network>().unwrap().to_string(), network);
        }
        assert_eq!(Duration(90_000).to_string(), "90s");
        assert_eq!(Size(128 << 20).to_string(), "128MiB");
    }

    #[test]
    fn invalid_values_are_rejected_with_an_example() {
        for text in [
            "",
            "3",
            "3 parsecs",
            "-1s",
            "1.5s",
            "99999999999999999999s",
            "18446744073709551615h",
        ] {
            assert!(
                text.parse::<Duration>()
                    .unwrap_err()
                    .contains("as in \"3s\""),
                "{text}"
            );
        }
        for text in ["9", "1000", "", "rwx", "-22"] {
            let reason = text.parse::<Umask>().unwrap_err();
            assert!(reason.contains("as in \"022\""), "{reason}");
        }
        for text in ["", "10.0.0.0/33", "10.0.0.0/-1", "a/8", "::/129"] {
            let reason = text.parse::<Network>().unwrap_err();
            assert!(reason.contains("as in \"10.1.0.0/16\""), "{reason}");
        }
        let reason = "sometimes".parse::<Period>().unwrap_err();
        assert!(reason.contains("as in \"3s\", or \"never\""), "{reason}");
        for text in ["", "MiB", "1 furlong", "-4", "99999999999TiB"] {
            assert!(
                text.parse::<Size>()
                    .unwrap_err()
                    .contains("as in \"128MiB\""),
                "{text}"
            );
        }
    }
}

//! Macros for declaring the configuration. Each setting is declared once, with its type, default
//! and description. The parser, `getconf`, the handbook's settings reference and the example file
//! are all derived from that declaration.
//!
//! `#[hadoop("name")]` gives a setting's name in Hadoop. With a [`Notation`] after the name, an
//! import copies the property's value to the setting.

use hadal_env::Address;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// Describes the format of a value of this type, for documentation.
pub(crate) trait Form {
    /// A phrase that completes the sentence "The value is ...".
    const FORM: &'static str;
}

macro_rules! forms {
    ($($form:literal: $($Type:ty),+;)+) => {$($(
        impl Form for $Type {
            const FORM: &'static str = $form;
        }
    )+)+};
}

forms! {
    "`true` or `false`": bool;
    "a number": u16, u32, u64, usize, f64;
    "text": String;
    "a path": PathBuf;
    "a host name or an IP address, with a port": Address;
    "an address": IpAddr;
    "an IP address with a port": SocketAddr;
}

impl<T> Form for Vec<T> {
    const FORM: &'static str = "a list";
}

/// How Hadoop writes the value of a property.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "most names say everything")]
pub enum Notation {
    Text,
    List,
    Flag,
    Number,
    /// A number that is capped at Hadal's maximum.
    UpTo(u32),
    Fraction,
    Bytes,
    BytesUpTo(u32),
    /// A duration. This variant and the next two give the unit of a bare number.
    Milliseconds,
    Seconds,
    Minutes,
    Umask,
}

/// The documentation for a section. The text keeps the line breaks of the source comments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SectionText {
    pub(crate) about: &'static str,
    pub(crate) settings: &'static [SettingText],
}

/// The name, value format and documentation for a setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SettingText {
    pub(crate) name: &'static str,
    pub(crate) form: &'static str,
    pub(crate) about: &'static str,
    pub(crate) hadoop_name: Option<&'static str>,
    pub(crate) notation: Option<Notation>,
}

/// Declares a configuration section.
macro_rules! section {
    (
        $(#[doc = $about:literal])+
        pub struct $Section:ident {
            $(
                $(#[doc = $doc:literal])+
                $(#[hadoop($hadoop:literal $(, $($notation:tt)+)?)])?
                pub $name:ident: $Type:ty = $default:expr,
            )+
        }
    ) => {
        $(#[doc = $about])+
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $Section {
            $($(#[doc = $doc])+ pub $name: $Type,)+
        }

        impl Default for $Section {
            fn default() -> Self {
                Self { $($name: $default,)+ }
            }
        }

        impl $Section {
            pub(crate) const TEXT: SectionText = SectionText {
                about: concat!($($about, "\n"),+),
                settings: &[$(SettingText {
                    name: stringify!($name),
                    form: <$Type as Form>::FORM,
                    about: concat!($($doc, "\n",)+ $("In Hadoop: `", $hadoop, "`.\n")?),
                    hadoop_name: [$($hadoop)?].first().copied(),
                    notation: [$($($crate::declare::Notation::$($notation)+)?)?].first().copied(),
                }),+],
            };
        }
    };
}

/// Declares the top-level struct that holds all sections.
macro_rules! sections {
    (
        $(#[doc = $about:literal])+
        pub struct $Config:ident {
            $($(#[doc = $doc:literal])+ pub $name:ident: $Section:ty,)+
        }
    ) => {
        $(#[doc = $about])+
        #[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $Config {
            $($(#[doc = $doc])+ pub $name: $Section,)+
        }

        impl $Config {
            /// The name and documentation of each section.
            pub(crate) const SECTIONS: &[(&str, SectionText)] =
                &[$((stringify!($name), <$Section>::TEXT)),+];

            /// Sets a section's values. Unknown sections are ignored.
            pub(crate) fn set_section(
                &mut self,
                section: &str,
                values: toml::Value,
            ) -> Result<(), toml::de::Error> {
                $(if section == stringify!($name) {
                    self.$name = values.try_into()?;
                    return Ok(());
                })+
                Ok(())
            }
        }
    };
}

/// Declares an enum for a setting that has a fixed set of values.
macro_rules! choice {
    (
        $(#[doc = $about:literal])+
        pub enum $Choice:ident {
            $($(#[doc = $doc:literal])+ $Value:ident = $text:literal,)+
        }
    ) => {
        $(#[doc = $about])+
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
        pub enum $Choice {
            $($(#[doc = $doc])+ #[serde(rename = $text)] $Value,)+
        }

        impl Form for $Choice {
            const FORM: &'static str = concat!("one of", $(" `", $text, "`"),+);
        }
    };
}

pub(crate) use {choice, section, sections};

//! How the configuration is declared: each setting once, with its type, its default and its meaning. The parser, `getconf`,
//! the list of settings in the handbook and the example file follow from that.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// How people write a value of this type.
pub(crate) trait Form {
    /// To be read behind "it is".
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
    "an address with a port": SocketAddr;
    "an address": IpAddr;
}

impl<T> Form for Vec<T> {
    const FORM: &'static str = "a list";
}

/// What the declaration of a section says. Texts have the lines of the comments in the source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SectionText {
    pub(crate) about: &'static str,
    pub(crate) settings: &'static [SettingText],
}

/// What the declaration of a setting says.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SettingText {
    pub(crate) name: &'static str,
    pub(crate) form: &'static str,
    pub(crate) about: &'static str,
}

/// Declares a section of the configuration.
macro_rules! section {
    (
        $(#[doc = $about:literal])+
        pub struct $Section:ident {
            $($(#[doc = $doc:literal])+ pub $name:ident: $Type:ty = $default:expr,)+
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
                    about: concat!($($doc, "\n"),+),
                }),+],
            };
        }
    };
}

/// Declares the sections of the configuration.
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
            /// Name and text of each section.
            pub(crate) const SECTIONS: &[(&str, SectionText)] =
                &[$((stringify!($name), <$Section>::TEXT)),+];

            /// Sets a section; one that is unknown is ignored.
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

/// Declares the values of a setting that has a fixed set of them.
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

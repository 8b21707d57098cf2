//! Runs the one-time tasks of a NameNode that is not serving, such as a format or an export.

pub mod export;
pub mod import;
mod startup_options;

pub use startup_options::{
    FormatArgs, bootstrap_standby, convert, first_start, format, initialize_shared_edits, prompt,
    recover, roll_back,
};

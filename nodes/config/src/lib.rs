//! What all daemons share: configuration, logging, and waking tasks.
#![forbid(unsafe_code)]

pub mod config;
mod declare;
mod federation;
mod load;
mod logging;
mod notify;
mod recent_log;
mod settings;
mod units;

pub use config::Config;
pub use load::{ConfigError, Loaded, Origin, load, nearest};
pub use logging::init_logging;
pub use notify::Notify;
pub use recent_log::{LogLine, recent_log};
pub use settings::{SectionInfo, Setting, SettingInfo};
pub use units::{Duration, Network, Period, Size, Umask};

//! Hadal's configuration: every setting with its default, and how settings are loaded from the
//! file, the environment and the command line.
#![forbid(unsafe_code)]

mod audit;
pub mod config;
mod cpu_list;
mod declare;
pub mod dev_dir;
mod federation;
mod ha;
pub mod hadoop_clients;
pub mod hadoop_site;
pub mod import;
pub mod kms;
mod load;
mod memory;
pub mod ranger;
pub mod s3;
pub mod search;
pub mod security;
mod settings;
mod spelling;
mod units;
mod web_origin;

pub use config::Config;
pub use cpu_list::CpuList;
pub use declare::Notation;
pub use hadal_env::{Address, text};
pub use load::{ConfigError, Loaded, Origin, load, nearest};
pub use settings::{SectionInfo, Setting, SettingInfo};
pub use spelling::local_dir;
pub use units::{AutoDuration, AutoSize, BindHost, Duration, Network, Period, Size, Umask};
pub use web_origin::WebOrigin;

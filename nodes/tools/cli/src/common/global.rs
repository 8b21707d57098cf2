//! The options that every command accepts.

use super::console::Console;
use super::session;
use super::settings::Settings;
use anyhow::Result;
use clap::Args;
use hadal_config::{Config, Loaded, search};
use hadal_launcher::NodeArgs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Options shared by all commands.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Configuration file. Defaults to the file named by HADAL_CONFIG. If that variable is not set,
    /// nodes use /etc/hadal/hadal.toml, and clients use the first of these files that exists:
    /// hadal-dev/client.toml (here or in a parent directory), ~/.config/hadal/client.toml,
    /// /etc/hadal/client.toml, /etc/hadal/hadal.toml
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Override a setting for this command, for example -D client.replication=2
    #[arg(short = 'D', global = true, value_name = "KEY=VALUE")]
    pub(crate) overrides: Vec<String>,
    /// URI of the default file system, which must be a nameservice or NameNode in the configured
    /// cluster. `hadal dfs` also accepts file:///
    #[arg(long, global = true, value_name = "URI")]
    pub(crate) fs: Option<String>,
    /// Print results as JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Suppress progress bars and informational messages
    #[arg(long, global = true)]
    pub(crate) quiet: bool,
    /// Disable colored output
    #[arg(long, global = true)]
    pub(crate) no_color: bool,
}

impl Global {
    /// Parses the settings given on the command line.
    pub(crate) fn settings(&self) -> Result<Settings> {
        Settings::read(&self.overrides, self.fs.as_deref())
    }

    /// Loads the configuration for a client command, including the settings given on the command
    /// line.
    pub(crate) fn load(&self, console: &Console) -> Result<Loaded> {
        self.load_with(&self.settings()?, console)
    }

    /// Like [`Global::load`], but allows the local disk as the default file system. Also returns
    /// the default file system's URI if the command line specifies one.
    pub(crate) fn load_for_files(&self, console: &Console) -> Result<(Config, Option<String>)> {
        let settings = self.settings()?;
        let default = settings.default_fs().map(str::to_owned);
        let loaded = self.load_with(&settings.without_local(), console)?;
        Ok((loaded.config, default))
    }

    /// Loads the configuration of a second cluster. Only the `client` section can be overridden,
    /// because the other overrides describe the first cluster, or the user's identity there.
    pub(crate) fn load_second(&self, file: &Path) -> Result<Config> {
        let mut flags = self.settings()?.overrides;
        flags.retain(|(key, _)| key.starts_with("client."));
        let mut environment = search::environment();
        environment.retain(|(name, _)| name.starts_with("HADAL_CLIENT__"));
        Ok(search::load_for_client_from(Some(file), environment, &flags)?.config)
    }

    /// Applies `disk.backend` for an offline tool, which must work even without a configuration.
    pub(crate) fn apply_disk_backend(&self) {
        if let Ok(settings) = self.settings() {
            drop(session::load_config_with(
                self.config.as_deref(),
                &settings.overrides,
            ));
        }
    }

    fn load_with(&self, settings: &Settings, console: &Console) -> Result<Loaded> {
        let mut loaded = session::load_config_with(self.config.as_deref(), &settings.overrides)?;
        if let Some(chosen) = settings.chosen(&loaded.config.cluster) {
            loaded.config.cluster = chosen;
        }
        settings.check_file_systems(&loaded.config.cluster)?;
        settings.warn_about_ignored(console);
        Ok(loaded)
    }

    pub(crate) fn console(&self) -> Arc<Console> {
        Arc::new(Console::new(self.json, self.quiet, self.no_color))
    }

    /// Returns the command line's settings for a node, and reports those that have no effect.
    pub(crate) fn node_overrides(&self) -> Result<Vec<(String, String)>> {
        let settings = self.settings()?;
        settings.warn_about_ignored(&self.console());
        Ok(settings.overrides)
    }

    pub(crate) fn daemon(&self, id: Option<String>) -> Result<NodeArgs> {
        let config = hadal_config::search::daemon_config_path(self.config.as_deref());
        Ok(NodeArgs {
            config,
            id,
            set: self.node_overrides()?,
        })
    }
}

//! Where the settings come from. The rules are those of the `hadal` command.

use hadal_client::ClientBuilder;
use hadal_config::{Config, ConfigError, search};
use std::path::PathBuf;

#[derive(clap::Args)]
pub(crate) struct Sources {
    /// The configuration file [default: the one that `hadal dfs` uses]
    #[arg(long, global = true, value_name = "FILE", env = "HADAL_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Override a setting
    #[arg(short = 'D', global = true, value_name = "KEY=VALUE", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    /// The nameservice to serve in a federated cluster [default: the first]
    #[arg(long, global = true, value_name = "NAME")]
    nameservice: Option<String>,
}

fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

impl Sources {
    /// Overrides the file and the environment, but not `-D`.
    pub(crate) fn set(&mut self, key: &str, value: impl ToString) {
        self.settings.insert(0, (key.into(), value.to_string()));
    }

    pub(crate) fn load(&self) -> Result<Config, ConfigError> {
        Ok(search::load_for_client(self.config.as_deref(), &self.settings)?.config)
    }

    pub(crate) fn client(&self) -> ClientBuilder {
        let mut client = ClientBuilder::from_env();
        if let Some(file) = &self.config {
            client = client.config_file(file);
        }
        if let Some(name) = &self.nameservice {
            client = client.nameservice(name);
        }
        self.settings
            .iter()
            .fold(client, |client, (key, value)| client.set(key, value))
    }
}

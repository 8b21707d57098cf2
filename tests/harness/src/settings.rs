//! Changes the settings of a cluster's nodes.

use crate::TestCluster;

impl TestCluster {
    /// Changes values in a node's configuration. The changes take effect the next time the node
    /// starts. Values are TOML, so strings must be quoted.
    ///
    /// # Panics
    ///
    /// Panics if a key is not in the configuration.
    pub fn configure(&self, id: &str, settings: &[(&str, &str)]) {
        let mut config = self.config(id);
        for (key, value) in settings {
            let has_key = |line: &&str| line.split(" =").next() == Some(*key);
            let old = config.lines().find(has_key);
            let old = old.unwrap_or_else(|| panic!("no {key} in the configuration of {id}"));
            // Match whole lines, because one key can be the end of another.
            config = config.replace(&format!("\n{old}\n"), &format!("\n{key} = {value}\n"));
        }
        std::fs::write(self.config_file(id), config).expect("cannot write the configuration");
    }

    /// Like [`TestCluster::configure`], but also restarts the node.
    ///
    /// # Panics
    ///
    /// Panics if the node does not start.
    #[track_caller]
    pub fn reconfigure(&self, id: &str, settings: &[(&str, &str)]) {
        self.configure(id, settings);
        self.dev(&["stop", id]).ok();
        self.start_node(id);
    }
}

//! Decides how many shards a node has, and which CPUs they are pinned to.

use crate::process::resources;
use anyhow::{Result, bail};
use hadal_config::{Config, CpuList};
use hadal_shard::{CpuClaim, Resources, can_pin, cpus_by_core};

/// Returns the number of shards for a node that does not set it: one for each of the `listed` CPUs
/// up to `listed_max`, or without a list for each available CPU up to `max`, if memory allows.
#[must_use]
pub fn default_shards(config: &Config, listed: &CpuList, max: u16, listed_max: u16) -> u16 {
    let available = resources(config);
    match listed.0.len() {
        0 => available.shards(max),
        cpus => Resources { cpus, ..available }.shards(listed_max),
    }
}

/// The CPUs that a node's shards may be pinned to. There is at least one for each shard, unless
/// there are none.
#[derive(Debug, Default)]
pub struct Candidates {
    cpus: Vec<usize>,
    shards: usize,
    is_listed: bool,
}

impl Candidates {
    /// Checks the setting `SECTION.cpus`.
    ///
    /// # Errors
    /// Fails if the list is too short, or names a CPU that this process cannot use.
    pub fn listed(section: &str, list: &CpuList, shards: u16) -> Result<Self> {
        let (cpus, shards) = (list.0.clone(), usize::from(shards));
        if (1..shards).contains(&cpus.len()) {
            bail!(
                "{section}.cpus = \"{list}\": {shards} shards need one CPU each; list more CPUs, or lower {section}.shards"
            );
        }
        if let Some(cpu) = cpus.iter().find(|it| !can_pin(**it)) {
            bail!(
                "{section}.cpus = \"{list}\": CPU {cpu} does not exist, is offline, or is outside this process's cpuset"
            );
        }
        Ok(Self {
            cpus,
            shards,
            is_listed: true,
        })
    }

    /// Offers all CPUs of this process, for `datanode.pin_shards`.
    ///
    /// # Errors
    /// Fails if there are fewer CPUs than shards.
    pub fn any(shards: u16) -> Result<Self> {
        let (cpus, shards) = (cpus_by_core(), usize::from(shards));
        if shards > cpus.len() {
            bail!(
                "datanode.pin_shards: {shards} shards need one CPU each, but this process can only use {}",
                cpus.len()
            );
        }
        Ok(Self {
            cpus,
            shards,
            is_listed: false,
        })
    }

    /// Chooses a CPU for each shard, and keeps other nodes on this host from choosing it.
    #[must_use]
    pub fn claim(self) -> Pins {
        let (cpus, shared, claims) = self.choose(CpuClaim::new);
        if !shared.is_empty() {
            let shared = CpuList(shared);
            tracing::warn!(
                "another node on this host has pinned its shards to CPUs {shared} too; give each node fewer shards, or CPUs of its own"
            );
        }
        if !cpus.is_empty() {
            tracing::info!("the shards are pinned to CPUs {}", CpuList(cpus.clone()));
        }
        Pins {
            cpus,
            _claims: claims,
        }
    }

    /// Returns the chosen CPUs, those among them that could not be claimed, and the claims.
    fn choose<C>(self, claim: impl Fn(usize) -> Option<C>) -> (Vec<usize>, Vec<usize>, Vec<C>) {
        let (mut chosen, mut taken, mut claims) = (Vec::new(), Vec::new(), Vec::new());
        for cpu in self.cpus {
            if chosen.len() == self.shards {
                break;
            }
            let claimed = claim(cpu);
            if claimed.is_none() {
                taken.push(cpu);
            }
            if claimed.is_some() || self.is_listed {
                chosen.push(cpu);
            }
            claims.extend(claimed);
        }
        if !self.is_listed {
            taken.truncate(self.shards - chosen.len());
            chosen.extend(&taken);
        }
        (chosen, taken, claims)
    }
}

/// The CPUs of a node's shards. Keep it for as long as they run.
#[derive(Debug)]
pub struct Pins {
    cpus: Vec<usize>,
    _claims: Vec<CpuClaim>,
}

impl Pins {
    /// Returns `None` if the shards are not pinned.
    #[must_use]
    pub fn of(&self, shard: u16) -> Option<usize> {
        self.cpus.get(usize::from(shard)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taken_cpus_are_used_only_if_they_are_listed_or_needed() {
        for (is_listed, shards, chosen, shared) in [
            (false, 2, vec![2, 3], vec![]),
            (false, 3, vec![2, 3, 0], vec![0]),
            (true, 3, vec![0, 1, 2], vec![0, 1]),
        ] {
            let cpus = vec![0, 1, 2, 3];
            let found = Candidates {
                cpus,
                shards,
                is_listed,
            }
            .choose(|cpu| (cpu > 1).then_some(()));
            assert_eq!((found.0, found.1), (chosen, shared));
        }
    }

    #[test]
    fn list_sets_the_default_number_of_shards() {
        let config = Config::default();
        let list = "0-23".parse().unwrap();
        let available = resources(&config).memory_bytes >> 27;
        assert_eq!(
            usize::from(default_shards(&config, &list, 16, 256)),
            available.min(24)
        );
        assert!(default_shards(&config, &list, 8, 16) <= 16);
    }

    #[test]
    fn unusable_lists_name_the_setting() {
        for (list, shards, reason) in [("0", 2, "2 shards need"), ("1023", 1, "CPU 1023 does")] {
            let error = Candidates::listed("datanode", &list.parse().unwrap(), shards);
            let error = error.unwrap_err().to_string();
            assert!(
                error.starts_with("datanode.cpus") && error.contains(reason),
                "{error}"
            );
        }
    }
}

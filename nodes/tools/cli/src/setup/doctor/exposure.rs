//! Warns about settings that undermine the security that other settings ask for.

use super::finding::{Finding, Verdict};
use hadal_config::security::{Protection, Security};

/// Checks the settings of a cluster that uses Kerberos.
pub(super) fn check(security: &Security) -> Vec<Finding> {
    let (rpc, data) = (&security.rpc_protection, &security.data_transfer_protection);
    let wraps_rpc = rpc.iter().any(|it| *it != Protection::Authentication);
    let encrypts_rpc = rpc.iter().all(|it| *it == Protection::Privacy);
    let encrypts_data = security.encrypt_data_transfer || data.contains(&Protection::Privacy);
    let risks = [
        (
            !security.https,
            "security.https",
            "cookies, delegation tokens and WebHDFS data cross the network unencrypted",
            "set it to true on all hosts",
        ),
        (
            security.allow_unwrapped_rpc && wraps_rpc,
            "security.allow_unwrapped_rpc",
            "an attacker on the network can inject calls into a protected connection",
            "set it to false unless you use the Go client",
        ),
        (
            !encrypts_rpc,
            "security.rpc_protection",
            "an eavesdropper can steal tokens and data encryption keys from RPC responses",
            "set it to [\"privacy\"] unless you trust the network",
        ),
        (
            data.is_empty() && !encrypts_data,
            "security.data_transfer_protection",
            "clients cannot tell a DataNode from an impostor",
            "list at least one level",
        ),
        (
            data.iter().any(|it| *it != Protection::Privacy) && !security.encrypt_data_transfer,
            "security.data_transfer_protection",
            "Hadoop's clients may send and receive block data unencrypted",
            "set it to [\"privacy\"] unless you trust the network",
        ),
        (
            encrypts_data && !security.require_aes,
            "security.require_aes",
            "clients may encrypt block data with 3DES or RC4, which are weak and slow",
            "set it to true once the DataNodes no longer log weak ciphers for block data",
        ),
    ];
    let present = risks.into_iter().filter(|(applies, ..)| *applies);
    present
        .map(|(_, key, risk, remedy)| Finding::new(key, Verdict::Poor, risk, remedy))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_weakened_settings_are_reported() {
        let mut security = Security {
            https: true,
            require_aes: true,
            rpc_protection: vec![Protection::Privacy],
            data_transfer_protection: vec![Protection::Privacy],
            ..Security::default()
        };
        assert_eq!(check(&security), []);
        security.https = false;
        security.allow_unwrapped_rpc = true;
        let keys: Vec<_> = check(&security).into_iter().map(|it| it.check).collect();
        assert_eq!(keys, ["security.https", "security.allow_unwrapped_rpc"]);
    }

    #[test]
    fn unencrypted_block_data_is_reported() {
        use Protection::{Authentication, Integrity, Privacy};
        for (levels, is_forced, expected) in [
            (vec![Authentication], false, 1),
            (vec![Integrity], false, 1),
            (vec![Privacy, Authentication], false, 1),
            (vec![], false, 1),
            (vec![Privacy], false, 0),
            (vec![Authentication], true, 0),
        ] {
            let security = Security {
                data_transfer_protection: levels,
                encrypt_data_transfer: is_forced,
                ..Security::default()
            };
            let mut findings = check(&security);
            findings.retain(|it| it.check == "security.data_transfer_protection");
            assert_eq!(findings.len(), expected, "{findings:?}");
        }
    }
}

//! Tests the KDC, service keys and the clock by running `kinit`, which locates the KDC exactly as
//! clients do. The user's credential cache is left untouched.

use super::finding::{Finding, Verdict};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(10);
/// A KDC proves that it is up by replying that this principal does not exist.
const PROBE_PRINCIPAL: &str = "hadal-doctor-probe";
const UNKNOWN_PRINCIPAL: &str = "not found in Kerberos database";

/// Returns the list of configuration files that the Kerberos library reads.
pub(super) fn config_files() -> OsString {
    std::env::var_os("KRB5_CONFIG").unwrap_or_else(|| "/etc/krb5.conf".into())
}

/// Checks that the default realm's KDC responds.
pub(super) fn kdc() -> Finding {
    let check = "KDC";
    match kinit(&[PROBE_PRINCIPAL.as_ref()]) {
        Err(error) => not_run(check, &error),
        Ok(Some(failure)) if !failure.contains(UNKNOWN_PRINCIPAL) => {
            let remedy = "check that the KDC is running, that krb5.conf has its address, and that the firewall allows it";
            Finding::new(check, Verdict::Bad, failure, remedy)
        }
        Ok(_) => Finding::good(check, "responding"),
    }
}

/// Checks that the KDC has the same key for `principal` as the keytab, and the same time as this
/// host.
pub(super) fn key(keytab: &Path, principal: &str) -> Finding {
    let check = format!("key of {principal}");
    match kinit(&["-kt".as_ref(), keytab.as_ref(), principal.as_ref()]) {
        Err(error) => not_run(&check, &error),
        Ok(None) => Finding::good(check, "the KDC accepts the key and this host's clock"),
        Ok(Some(failure)) => {
            let (verdict, remedy) = diagnose(&failure);
            Finding::new(check, verdict, failure, remedy)
        }
    }
}

fn diagnose(failure: &str) -> (Verdict, &'static str) {
    let stale = [
        "Password incorrect",
        "Preauthentication failed",
        "no suitable keys",
    ];
    if failure.contains("Clock skew") {
        (Verdict::Bad, "synchronize this host and the KDC with NTP")
    } else if stale.iter().any(|text| failure.contains(text)) {
        (
            Verdict::Bad,
            "the keytab is stale, because the key has changed since it was exported: install a new keytab",
        )
    } else if failure.contains(UNKNOWN_PRINCIPAL) {
        (
            Verdict::Poor,
            "create the principal; with Active Directory, whose service principals cannot log in, test it with `kvno -k KEYTAB PRINCIPAL' instead",
        )
    } else {
        (
            Verdict::Poor,
            "run `KRB5_TRACE=/dev/stderr kinit -c MEMORY: -kt KEYTAB PRINCIPAL' for details",
        )
    }
}

fn not_run(check: &str, error: &io::Error) -> Finding {
    let remedy = "install krb5-user (Debian, Ubuntu) or krb5-workstation (Fedora, RHEL)";
    Finding::new(
        check,
        Verdict::Skipped,
        format!("cannot run kinit: {error}"),
        remedy,
    )
}

/// Returns `kinit`'s error message, or `None` if it obtained a ticket.
fn kinit(arguments: &[&OsStr]) -> io::Result<Option<String>> {
    // By default, kinit compensates for a wrong clock. A server cannot do that.
    let overlay = tempfile::NamedTempFile::new()?;
    std::fs::write(&overlay, "[libdefaults]\nkdc_timesync = 0\n")?;
    let mut files = OsString::from(overlay.path());
    files.push(":");
    files.push(config_files());
    let mut command = Command::new("kinit");
    command
        .args(["-c", "MEMORY:"])
        .args(arguments)
        .env("KRB5_CONFIG", files)
        .env("LC_ALL", "C")
        .env_remove("KRB5_TRACE")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let finished =
        runtime.block_on(async { tokio::time::timeout(TIMEOUT, command.output()).await });
    let Ok(output) = finished else {
        return Ok(Some(format!("no response within {} s", TIMEOUT.as_secs())));
    };
    let output = output?;
    let message = String::from_utf8_lossy(&output.stderr);
    Ok((!output.status.success()).then(|| message.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_keys_are_distinguished_from_wrong_clocks() {
        for (cause, advice) in [
            ("Password incorrect", "stale"),
            ("Preauthentication failed", "stale"),
            ("Clock skew too great in KDC reply", "NTP"),
        ] {
            let failure = format!("kinit: {cause} while getting initial credentials");
            let (verdict, remedy) = diagnose(&failure);
            assert!(
                verdict == Verdict::Bad && remedy.contains(advice),
                "{cause}"
            );
        }
    }
}

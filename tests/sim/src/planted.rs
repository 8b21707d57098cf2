//! Maps command-line names to planted faults in the daemons and the client library. These faults
//! exist only in a simulator built with `--cfg planted_faults`; see README.md.

use hadal_types::Planted;

/// Returns `names` if this build includes planted faults, and an empty list otherwise.
///
/// # Panics
///
/// Panics if a name matches no fault, because planting it would silently do nothing.
pub(crate) fn built_in(names: &'static [&'static str]) -> &'static [&'static str] {
    for name in names {
        assert!(!faults_named(name).is_empty(), "no fault is named {name}");
    }
    if cfg!(planted_faults) { names } else { &[] }
}

/// Enables the named fault until the returned guard is dropped. Does nothing if the fault belongs
/// to the simulated disk or to one of the simulator's own servers.
#[cfg(planted_faults)]
pub(crate) fn plant(name: &str) -> hadal_types::Planting {
    hadal_types::plant(&faults_named(name))
}

fn faults_named(name: &str) -> Vec<Planted> {
    match name {
        // Either of these two safeguards is enough to prevent this bug, so disable both.
        "serve-after-lapse" => vec![Planted::ResumeAfterLapse, Planted::AcceptOldRenewals],
        _ => {
            let all = Planted::ALL.iter().copied();
            all.filter(|fault| name_of(*fault) == name).collect()
        }
    }
}

/// Returns the command-line name of a fault. For example, `SkipEpochCheck` becomes
/// `skip-epoch-check`.
fn name_of(fault: Planted) -> String {
    let mut name = String::new();
    for letter in format!("{fault:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

//! Faults in the files that a NameNode needs in order to accept logins.

use super::logins::{present, ticket};
use super::target::Target;
use super::tickets::{HTTP, NAMENODE};
use super::web;
use harness::{await_text, eventually};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

pub(super) fn path(target: &Target) -> PathBuf {
    target.cluster.root().join("keytabs/hadal.keytab")
}

pub(super) fn other_version_number(target: &Target) {
    let mut keytab = std::fs::read(path(target)).unwrap();
    // After a two-byte header, each entry starts with its length and ends with its version number.
    let mut end = 2;
    while let Some(length) = keytab[end..].first_chunk() {
        end += 4 + u32::from_be_bytes(*length) as usize;
        keytab[end - 1] += 5;
    }
    std::fs::write(path(target), keytab).unwrap();
    let ticket_for = |service| ticket(target, &target.alice, service);
    web::present(target, &ticket_for(HTTP)).unwrap();
    let captured = ticket_for(NAMENODE);
    present(target, &captured).unwrap();
    present(target, &captured).expect_err("a replay must still be refused");
    present(target, &ticket_for(HTTP)).expect_err("the ticket is for another service");
}

pub(super) fn missing_file(target: &Target, file: &Path) {
    let moved = file.with_extension("moved");
    for (from, to, works) in [(file, &*moved, false), (&moved, file, true)] {
        std::fs::rename(from, to).unwrap();
        eventually("the health check follows the file", || {
            // Refused logins have no bearing on it.
            present(target, b"not a ticket").unwrap_err();
            (web::is_healthy(target) == works)
                .then_some(())
                .ok_or(format!("after moving {from:?}"))
        });
        assert_eq!(target.alice().is_ok(), works);
    }
}

fn kadmin(target: &Target, request: &str) {
    let root = target.cluster.root().display().to_string();
    let script = format!("cd '{root}'; ./kadmin {request}");
    target.cluster.script(&script).ok();
}

fn wait_for_health(target: &Target, expected: bool) {
    eventually("the health check follows the key", || {
        (web::is_healthy(target) == expected)
            .then_some(())
            .ok_or(format!("healthy should be {expected}"))
    });
}

/// The library reports a wrong key differently with and without preauthentication.
pub(super) fn outdated_key(target: &Target) {
    for (service, flag) in [(NAMENODE, "+requires_preauth"), (HTTP, "-requires_preauth")] {
        kadmin(target, &format!("modprinc {flag} {service}"));
        kadmin(target, &format!("cpw -randkey {service}"));
        wait_for_health(target, false);
        let export = format!("ktadd -norandkey -k keytabs/hadal.keytab {service}");
        kadmin(target, &export);
        wait_for_health(target, true);
    }
}

/// Anyone who can reach the KDC can lock a principal out by guessing passwords.
pub(super) fn inconclusive_answers(target: &Target) {
    let provoke = |cause: &str| {
        let logged = target.cluster.log(&target.active).len();
        let keytab = std::fs::File::open(path(target)).unwrap();
        keytab.set_modified(SystemTime::now()).unwrap();
        let new_lines = || target.cluster.log(&target.active).split_off(logged);
        await_text(&[cause], new_lines);
        assert!(web::is_healthy(target), "{cause}");
        target.alice().unwrap();
    };
    // The KDC answers as it does during a lockout.
    kadmin(target, &format!("modprinc -allow_tix {NAMENODE}"));
    provoke("credentials have been revoked");
    target.cluster.kill_node("kdc");
    provoke("Cannot contact any KDC");
}

//! Tests a machine without io_uring, such as a container with a strict seccomp profile. `doctor`
//! and the daemons must explain the problem and how to fix it.

use harness::{TestCluster, daemon, take_turn};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};
use std::collections::BTreeMap;

const EPERM: u32 = 1;
const ENOSYS: u32 = 38;
/// The system call number, which is the same on every architecture.
const IO_URING_SETUP: i64 = 425;

/// Runs `commands` under a seccomp filter that makes io_uring setup fail with `errno`. The filter
/// is installed on a temporary thread, so it does not affect the rest of the test.
fn without_io_uring(errno: u32, commands: impl FnOnce() + Send) {
    let arch = std::env::consts::ARCH
        .try_into()
        .expect("seccompiler supports this architecture");
    let rules = BTreeMap::from([(IO_URING_SETUP, Vec::new())]);
    let (other, matched) = (SeccompAction::Allow, SeccompAction::Errno(errno));
    let filter = SeccompFilter::new(rules, other, matched, arch).expect("the filter is valid");
    let program: BpfProgram = filter.try_into().expect("the filter compiles");
    std::thread::scope(|scope| {
        let filtered = scope.spawn(move || {
            seccompiler::apply_filter(&program).expect("the filter is applied");
            commands();
        });
        filtered.join().expect("the commands do not panic");
    });
}

#[test]
fn doctor_and_daemons_explain_how_to_enable_io_uring() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.dfs(&["-mkdir", "/kept"]).ok();
    cluster.dev(&["down"]).ok();
    for (errno, texts) in [
        (
            EPERM,
            [
                "io_uring is not permitted (EPERM; kernel.io_uring_disabled = ",
                "sysctl kernel.io_uring_disabled=0",
            ],
        ),
        (
            ENOSYS,
            [
                "io_uring is unavailable (ENOSYS)",
                "io_uring_setup, io_uring_enter and io_uring_register in the profile",
            ],
        ),
    ] {
        without_io_uring(errno, || {
            let doctor = cluster.run(&["doctor"]);
            assert_eq!(doctor.code, 1, "{}{}", doctor.stdout, doctor.stderr);
            let bad = doctor
                .stdout
                .lines()
                .find(|line| line.contains("io_uring: "));
            let bad = bad.unwrap_or_else(|| {
                panic!("the output does not mention io_uring: {}", doctor.stdout)
            });
            assert!(bad.trim_start().starts_with("bad"), "{bad}");
            for text in texts {
                assert!(bad.contains(text), "{text:?} not found in: {bad}");
            }
            for (role, id) in [
                ("namenode", "nn1"),
                ("journalnode", "jn1"),
                ("datanode", "dn1"),
            ] {
                let config = cluster.root().join(format!("conf/{id}.toml"));
                daemon(role, id, &config).fails(1, &texts);
            }
        });
    }
    // The failed startups must not have changed anything.
    cluster.up().ok();
    assert_eq!(cluster.dfs(&["-ls", "-C", "/"]).ok().stdout, "/kept\n");
}

//! Emulates containers and old kernels with seccomp filters.

use crate::console::expect;
use harness::{Rng, TestCluster, run, take_turn, without_settings};
use nix::libc::{self, EINVAL, ENOMEM, ENOPROTOOPT, ENOSYS, EOPNOTSUPP, EPERM};
use seccompiler::SeccompCmpOp::{self, Eq, Ge, Gt, MaskedEq};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCondition, SeccompFilter, SeccompRule,
};
use std::collections::BTreeMap;

/// A comparison of the system call argument at some index with a value.
type Condition = (u8, SeccompCmpOp, i32);

/// Makes a system call fail with `errno` if all conditions of one of its entries hold. This lasts
/// for the life of the thread, and its child processes inherit it.
fn refuse(errno: i32, calls: impl IntoIterator<Item = (i64, Vec<Condition>)>) {
    let mut rules = BTreeMap::<_, Vec<_>>::new();
    for (call, conditions) in calls {
        let rules = rules.entry(call).or_default();
        if !conditions.is_empty() {
            let conditions = conditions.into_iter().map(|(index, op, value)| {
                SeccompCondition::new(index, SeccompCmpArgLen::Dword, op, value as u64).unwrap()
            });
            rules.push(SeccompRule::new(conditions.collect()).unwrap());
        }
    }
    let arch = std::env::consts::ARCH.try_into().unwrap();
    let refused = SeccompAction::Errno(errno as u32);
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, refused, arch).unwrap();
    seccompiler::apply_filter(&BpfProgram::try_from(filter).unwrap()).unwrap();
}

/// Keeps the filters that `commands` installs from affecting the rest of the test.
fn on_own_thread(commands: impl FnOnce() + Send) {
    std::thread::scope(|scope| drop(scope.spawn(commands)));
}

/// Runs `commands` with newer system calls, flags and socket options answered as Linux 4.18 would.
/// Flags that it silently ignores, such as those of `open`, cannot be emulated.
pub(crate) fn on_linux_4_18(commands: impl FnOnce() + Send) {
    let last_options = [
        (libc::SOL_SOCKET, 60), // SO_ZEROCOPY
        (libc::IPPROTO_IP, libc::IP_UNICAST_IF),
        (libc::IPPROTO_IPV6, libc::IPV6_FREEBIND),
        (libc::IPPROTO_TCP, libc::TCP_INQ),
        (libc::IPPROTO_UDP, libc::UDP_SEGMENT),
    ];
    // These filled gaps: IP_RECVERR_RFC4884, IPV6_MULTICAST_ALL, and the two that follow it.
    let inserted = [
        (libc::IPPROTO_IP, 26),
        (libc::IPPROTO_IPV6, 29),
        (libc::IPPROTO_IPV6, 30),
        (libc::IPPROTO_IPV6, 31),
    ];
    let options = last_options
        .map(|it| (Gt, it))
        .into_iter()
        .chain(inserted.map(|it| (Eq, it)));
    let options = options.flat_map(|(op, (level, option))| {
        [libc::SYS_setsockopt, libc::SYS_getsockopt]
            .map(|call| (call, vec![(1, Eq, level), (2, op.clone(), option)]))
    });
    let flags = [
        (libc::SYS_madvise, vec![(2, Ge, libc::MADV_COLD)]),
        (
            libc::SYS_getrandom,
            vec![(2, Ge, libc::GRND_INSECURE as i32)],
        ),
        (
            libc::SYS_memfd_create,
            vec![(1, Ge, libc::MFD_NOEXEC_SEAL as i32)],
        ),
        (
            libc::SYS_fcntl,
            vec![
                (1, Eq, libc::F_ADD_SEALS),
                (2, Ge, libc::F_SEAL_FUTURE_WRITE),
            ],
        ),
        (libc::SYS_waitid, vec![(0, Eq, libc::P_PIDFD as i32)]),
        (libc::SYS_prctl, vec![(0, Gt, 53)]), // PR_SET_SPECULATION_CTRL
        (libc::SYS_mmap, vec![(3, MaskedEq(0xf), 8)]), // MAP_DROPPABLE
    ];
    let file_flags = [
        (libc::SYS_preadv2, vec![(5, Ge, libc::RWF_NOAPPEND)]),
        (libc::SYS_pwritev2, vec![(5, Ge, libc::RWF_NOAPPEND)]),
        (
            libc::SYS_fallocate,
            vec![(1, Ge, 2 * libc::FALLOC_FL_UNSHARE_RANGE)],
        ),
    ];
    on_own_thread(|| {
        refuse(
            ENOSYS,
            (libc::SYS_rseq + 1..512).map(|call| (call, Vec::new())),
        );
        refuse(ENOPROTOOPT, options);
        refuse(EOPNOTSUPP, file_flags);
        refuse(EINVAL, flags);
        commands();
    });
}

#[test]
fn demo_passes_on_linux_4_18() {
    let _turn = take_turn();
    let (tree, mut random) = (tempfile::tempdir().unwrap(), Rng::fresh());
    for number in 0..100 {
        std::fs::write(
            tree.path().join(number.to_string()),
            random.bytes(number * 5_000),
        )
        .unwrap();
    }
    on_linux_4_18(|| drop(run(without_settings().args(["demo", "--tree"]).arg(tree.path())).ok()));
}

#[test]
fn nodes_fall_back_to_threads_and_explain_how_to_enable_io_uring() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.script("echo first | hadal dfs -put - /first").ok();
    for (call, errno, advice) in [
        (
            libc::SYS_io_uring_setup,
            EPERM,
            "sysctl kernel.io_uring_disabled=0",
        ),
        (libc::SYS_io_uring_setup, ENOSYS, "CONFIG_IO_URING"),
        (libc::SYS_io_uring_setup, ENOMEM, "ulimit -l"),
        // Setup may already fail on this machine, so the advice varies.
        (libc::SYS_io_uring_enter, EPERM, "To enable it"),
        (libc::SYS_io_uring_register, EINVAL, "To enable it"),
    ] {
        cluster.dev(&["down"]).ok();
        on_own_thread(|| {
            refuse(errno, [(call, Vec::new())]);
            let mut required = without_settings();
            required.env("HADAL_DISK__BACKEND", "io_uring");
            required
                .args(["datanode", "--id", "dn1", "--config"])
                .arg(cluster.config_file("dn1"));
            run(&mut required).fails(1, &[advice, "disk.backend"]);

            cluster.up().ok();
            let doctor = cluster.hadal("doctor").ok().stdout;
            assert!(
                doctor.contains("uses threads") && doctor.contains(advice),
                "{doctor}"
            );
            cluster.hadal("dfsadmin -fetchImage backup").ok();
            cluster
                .script("hadal oiv -p Delimited -i backup/* && rm -r backup")
                .ok();
        });
        for (id, page) in [
            ("nn1", "/api/overview"),
            ("jn1", "/api/journalnode"),
            ("dn1", "/api/datanode"),
        ] {
            cluster.await_log(id, advice);
            expect(&cluster, id, page, 200, advice);
            expect(
                &cluster,
                id,
                "/metrics",
                200,
                r#"hadal_disk_backend_info{backend="threads"} 1"#,
            );
        }
        cluster.dfs(&["-cp", "-f", "/first", "/copy"]).ok();
        assert_eq!(cluster.cat("/copy"), "first\n");
    }
}

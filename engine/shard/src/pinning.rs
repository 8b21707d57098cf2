//! Chooses CPUs for shards, pins shards to them, and keeps their buffers on the same NUMA node.

use crate::Cores;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use std::cell::Cell;
use std::ffi::{c_uint, c_ulong};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::ptr::{NonNull, null_mut};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The most NUMA nodes that Linux supports.
const NODES_MAX: usize = 1024;

static HAS_PINNED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The NUMA node of the CPU that this thread is pinned to.
    static NODE: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Confines the calling thread to one CPU.
pub(crate) fn pin_thread(cpu: usize) -> io::Result<()> {
    // Cache the CPU list before pinning. The list is read from the main thread's affinity, and this
    // may be the main thread.
    let _ = Cores.processors();
    HAS_PINNED.store(true, Relaxed);
    let mut set = CpuSet::new();
    set.set(cpu)?;
    sched_setaffinity(Pid::from_raw(0), &set)?;
    let (mut node, none): (c_uint, *mut c_uint) = (0, null_mut());
    // SAFETY: The kernel writes one integer to `node`, and skips null pointers.
    if unsafe { libc::syscall(libc::SYS_getcpu, none, &raw mut node, none) } == 0 {
        NODE.set(Some(node as usize).filter(|it| *it < NODES_MAX));
    }
    Ok(())
}

/// Frees the calling thread from the CPU that it may have inherited from a pinned shard.
pub(crate) fn leave_unpinned() {
    if HAS_PINNED.load(Relaxed) {
        Cores.unpin_thread();
    }
}

/// Returns whether a shard could be pinned to `cpu`. That may be an isolated CPU, which is not
/// among [`Cores::processors`].
#[must_use]
pub fn can_pin(cpu: usize) -> bool {
    let trial = std::thread::spawn(move || pin_thread(cpu).is_ok());
    trial.join().unwrap_or(false)
}

/// Asks for a new mapping's pages to come from this thread's NUMA node, if it is pinned. Otherwise
/// they would come from the node that touches them first, which may be that of a kernel worker.
pub(crate) fn prefer_local_node(start: NonNull<u8>, bytes: usize) {
    const BITS: usize = c_ulong::BITS as usize;
    let Some(node) = NODE.get() else { return };
    let mut mask = [0 as c_ulong; NODES_MAX / BITS];
    mask[node / BITS] = 1 << (node % BITS);
    // A failure, as under a container's system call filter, affects only performance.
    // SAFETY: The policy changes no contents. The kernel reads one bit fewer than it is told.
    unsafe {
        let (policy, bits) = (libc::MPOL_PREFERRED, NODES_MAX + 1);
        libc::syscall(
            libc::SYS_mbind,
            start.as_ptr(),
            bytes,
            policy,
            mask.as_ptr(),
            bits,
            0,
        )
    };
}

/// Tells the other nodes on this host that a CPU is taken, until it is dropped or the process ends.
#[derive(Debug)]
pub struct CpuClaim {
    _socket: UnixDatagram,
}

impl CpuClaim {
    /// Returns `None` if another node has claimed the CPU.
    #[must_use]
    pub fn new(cpu: usize) -> Option<Self> {
        // An abstract name needs no directory that all nodes can write, and cannot go stale.
        let name = SocketAddr::from_abstract_name(format!("hadal/cpu/{cpu}")).ok()?;
        let socket = UnixDatagram::bind_addr(&name).ok()?;
        // Nothing reads this socket, so it must not queue datagrams.
        socket.shutdown(std::net::Shutdown::Read).ok()?;
        Some(Self { _socket: socket })
    }
}

/// Returns [`Cores::processors`], with one hardware thread of every core before any second one.
#[must_use]
pub fn cpus_by_core() -> Vec<usize> {
    let siblings = |cpu: usize| {
        let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
        std::fs::read_to_string(path).ok()
    };
    spread(Cores.processors(), siblings)
}

/// `core_of` returns the same text for the CPUs of one core, or `None` if it does not know.
fn spread(mut cpus: Vec<usize>, core_of: impl Fn(usize) -> Option<String>) -> Vec<usize> {
    let cores: Vec<_> = cpus.iter().map(|cpu| (*cpu, core_of(*cpu))).collect();
    cpus.sort_by_cached_key(|cpu| {
        let core = core_of(*cpu);
        let is_earlier_sibling = |it: &&(usize, _)| it.0 < *cpu && core.is_some() && it.1 == core;
        cores.iter().filter(is_earlier_sibling).count()
    });
    cpus
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::region::{HUGE_BYTES, Region};

    #[test]
    fn every_core_is_used_before_any_second_hardware_thread() {
        let cpus = || vec![0, 1, 2, 3, 5];
        assert_eq!(
            spread(cpus(), |it| Some((it / 2).to_string())),
            [0, 2, 5, 1, 3]
        );
        assert_eq!(spread(cpus(), |_| None), cpus());
    }

    #[test]
    fn cpu_can_be_claimed_by_one_holder_at_a_time() {
        let cpu = 1_000_000 + std::process::id() as usize;
        let claim = CpuClaim::new(cpu).unwrap();
        assert!(CpuClaim::new(cpu).is_none());
        assert!(CpuClaim::new(cpu + 10_000_000).is_some());
        drop(claim);
    }

    #[test]
    fn only_buffers_of_a_pinned_thread_prefer_its_node() {
        let policy_of = |region: Region| {
            let (mut policy, address) = (-1, region.at(0).as_ptr());
            const MPOL_F_ADDR: c_ulong = 2;
            let (call, none) = (libc::SYS_get_mempolicy, null_mut::<c_ulong>());
            // SAFETY: The kernel writes one integer to `policy`.
            let result = unsafe {
                libc::syscall(call, &raw mut policy, none, 0_usize, address, MPOL_F_ADDR)
            };
            (result == 0).then_some(policy)
        };
        let policies = std::thread::spawn(move || {
            let before = policy_of(Region::map(HUGE_BYTES));
            pin_thread(Cores.processors()[0]).unwrap();
            before.zip(policy_of(Region::map(HUGE_BYTES)))
        });
        // A kernel without NUMA, or a container's filter, refuses these calls.
        if let Some(policies) = policies.join().unwrap() {
            assert_eq!(policies, (libc::MPOL_DEFAULT, libc::MPOL_PREFERRED));
        }
    }
}

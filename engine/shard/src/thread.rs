//! Starts and runs a shard's thread.

use crate::disk::ring::{self, Ring};
use crate::panic::ShardMark;
use crate::passes;
use crate::{IoBackend, Pool, Resources, ShardClock, ShardDisk, ShardEnv, StartError};
use crate::{backend, pinning, watchdog};
use hadal_env::{Net, when_woken};
use std::future::Future;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::mpsc;
use std::thread::JoinHandle;
use tokio::task::LocalSet;

/// Options for starting a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardOptions {
    /// The name used for the thread and in logs. The kernel shows only the first 15 bytes.
    pub name: String,
    /// The CPU to pin the thread to, or `None` to leave it unpinned.
    pub pin: Option<usize>,
    /// The limit on I/O buffer memory in use, in bytes. Nothing is allocated up front.
    pub buffer_pool_bytes: usize,
    /// The backend for disk I/O. With `None`, the shard uses io_uring if it can, and threads
    /// otherwise.
    pub backend: Option<IoBackend>,
}

impl ShardOptions {
    /// Creates options for an unpinned shard with the default buffer pool.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            pin: None,
            buffer_pool_bytes: Resources::available().pool_bytes(0),
            backend: IoBackend::required(),
        }
    }

    /// Pins the shard to the given CPU.
    #[must_use]
    pub fn pinned(self, processor: usize) -> Self {
        Self {
            pin: Some(processor),
            ..self
        }
    }

    /// Sets the limit on the shard's I/O buffer memory.
    #[must_use]
    pub fn buffer_pool_bytes(self, bytes: usize) -> Self {
        Self {
            buffer_pool_bytes: bytes,
            ..self
        }
    }
}

/// The handle passed to a shard's main function. It provides the shard's name, clock and disk, and
/// can be used only on the shard's thread.
#[derive(Clone, Debug)]
pub struct ShardHandle {
    name: String,
    disk: ShardDisk,
}

impl ShardHandle {
    /// Name of the shard.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The shard's clock and random number source.
    #[must_use]
    pub fn clock(&self) -> ShardClock {
        ShardClock::new()
    }

    /// The shard's disk.
    #[must_use]
    pub fn disk(&self) -> &ShardDisk {
        &self.disk
    }

    /// Creates the environment for drivers on this shard, using the network `net`.
    pub fn env<N: Net>(&self, net: N) -> ShardEnv<N> {
        ShardEnv::new(self.disk.clone(), net)
    }
}

/// A shard running on its own thread.
#[derive(Debug)]
pub struct Shard<T> {
    name: String,
    thread: JoinHandle<Option<T>>,
}

impl<T: Send + 'static> Shard<T> {
    /// Spawns a thread and runs `main`'s future on it. Returns once the shard's runtime is set up,
    /// or returns an error that explains why setup failed. When the future completes, the shard's
    /// other tasks are dropped and the thread exits.
    pub fn spawn<F>(
        options: ShardOptions,
        main: impl FnOnce(ShardHandle) -> F + Send + 'static,
    ) -> Result<Self, StartError>
    where
        F: Future<Output = T> + 'static,
    {
        let name = options.name.clone();
        let (started, outcome) = mpsc::sync_channel(1);
        let body = move || {
            let prepared = pin_thread(&options).and_then(|()| Runtime::new(&options));
            match prepared {
                Ok(runtime) => {
                    // Cannot fail: the spawner waits for this message.
                    drop(started.send(Ok(())));
                    Some(run(&runtime, options, main))
                }
                Err(error) => {
                    drop(started.send(Err(error)));
                    None
                }
            }
        };
        let thread = std::thread::Builder::new().name(name.clone()).spawn(body);
        let thread = thread.map_err(|source| StartError::Thread {
            name: name.clone(),
            source,
        })?;
        outcome
            .recv()
            .expect("the shard thread should report its startup result")?;
        Ok(Self { name, thread })
    }

    /// Name of the shard.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the shard's main future has completed.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }

    /// Blocks until the shard's main future completes, and returns its output.
    pub fn join(self) -> T {
        let output = self
            .thread
            .join()
            .expect("a panic on a shard terminates the process");
        output.expect("spawn only returns shards that started successfully")
    }
}

/// Runs a shard on the calling thread until `main`'s future completes. The future does not need to
/// be `Send`. Must not be called from within an async runtime.
pub fn run_on_this_thread<F: Future>(
    options: ShardOptions,
    main: impl FnOnce(ShardHandle) -> F,
) -> Result<F::Output, StartError> {
    pin_thread(&options)?;
    let runtime = Runtime::new(&options)?;
    Ok(run(&runtime, options, main))
}

fn run<F: Future>(
    runtime: &Runtime,
    options: ShardOptions,
    main: impl FnOnce(ShardHandle) -> F,
) -> F::Output {
    let _mark = ShardMark::new();
    let disk = ShardDisk::new(runtime.backend(), Pool::new(options.buffer_pool_bytes));
    let name = options.name.clone();
    let handle = ShardHandle {
        name: options.name,
        disk,
    };
    let mut output = None;
    runtime.block_on(pin!(async {
        drop(tokio::task::spawn_local(watchdog::beat(name)));
        let main = pin!(main(handle));
        // The runtime polls its main future whenever any task has been woken.
        let mut main = pin!(when_woken(main));
        output = Some(poll_fn(|cx| passes::poll_main(|| main.as_mut().poll(cx))).await);
    }));
    passes::observe(None);
    output.expect("the future has completed")
}

fn pin_thread(options: &ShardOptions) -> Result<(), StartError> {
    let Some(processor) = options.pin else {
        pinning::leave_unpinned();
        return Ok(());
    };
    pinning::pin_thread(processor).map_err(|source| StartError::Pin {
        name: options.name.clone(),
        processor,
        source,
    })
}

/// A tokio current-thread runtime with I/O and time drivers and a `LocalSet`.
/// The fields are dropped in this order.
struct Runtime {
    tasks: LocalSet,
    tokio: tokio::runtime::Runtime,
    ring: Option<Rc<Ring>>,
}

impl Runtime {
    fn new(options: &ShardOptions) -> Result<Self, StartError> {
        let wants_ring = options.backend.unwrap_or_else(IoBackend::current) == IoBackend::IoUring;
        let ring = match wants_ring.then(Ring::new).transpose() {
            Ok(ring) => ring,
            Err(error) if options.backend.is_some() => return Err(StartError::Ring(error)),
            Err(error) => {
                backend::fall_back(error);
                tracing::info!("{} uses {}", options.name, IoBackend::describe());
                None
            }
        };
        let tokio = tokio::runtime::Builder::new_current_thread()
            .on_thread_unpark(ring::reap)
            .enable_all()
            .build()
            .map_err(StartError::Runtime)?;
        let tasks = LocalSet::new();
        if let Some(ring) = ring.clone() {
            let _context = tokio.enter();
            tasks.spawn_local(ring.drive().map_err(StartError::Runtime)?);
        }
        Ok(Self { tasks, tokio, ring })
    }

    fn backend(&self) -> IoBackend {
        match self.ring {
            Some(_) => IoBackend::IoUring,
            None => IoBackend::Threads,
        }
    }

    /// Takes a trait object, so that the event loop is compiled once.
    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        self.tasks.block_on(&self.tokio, future);
    }
}

//! Short-circuit reads: passes a replica's files to local Hadoop clients over a Unix socket.
//!
//! The simulator does not model file descriptors, so this module calls the operating system
//! directly.

mod lease;

use crate::front_end::{FrontEnd, Job, ListenerLimits};
use bytes::BytesMut;
use hadal_env::{ACCEPT_PAUSE_MS, Sockets, within};
use hadal_hadoop::transfer::short_circuit::{
    BLOCK_FORMAT_VERSION, OpRequestShortCircuitAccessProto, SEGMENT_BYTES, SLOT_BYTES,
    ShortCircuitShmIdProto, ShortCircuitShmResponseProto, ShortCircuitShmSlotProto,
};
use hadal_hadoop::transfer::{BlockOpResponseProto, Operation, Status, take_operation};
use hadal_proto::{Fault, FaultClass};
use hadal_shard::SharedWords;
use lease::{Lease, Slot, new_segment};
use prost::Message;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use store_replica::Loan;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Memory budget for the copies of small replicas that clients have open, in KiB.
const COPIES_KIB_MAX: usize = 1 << 20;
/// Minimum amount charged to that budget per copy, which also bounds their number.
const COPY_KIB_MIN: usize = 128;

/// The socket on which clients request short-circuit reads (`dfs.domain.socket.path`).
#[derive(Debug)]
pub struct DomainSocket(UnixListener);

impl DomainSocket {
    /// Creates the socket, along with its directory if necessary. Any local user may connect, and
    /// block tokens control what they can read. Must be called on the shard that will serve the
    /// socket.
    ///
    /// # Errors
    /// Fails if a system call fails, if another process is listening on `path`, or if the directory
    /// is world-writable, which would let anyone impersonate the DataNode.
    pub fn bind(path: &Path) -> io::Result<Self> {
        let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        if !dir.exists() {
            fs::create_dir_all(dir)?;
            // Override the daemon's umask, which would lock out other users.
            fs::set_permissions(dir, Permissions::from_mode(0o755))?;
        }
        if fs::metadata(dir)?.permissions().mode() & 0o002 != 0 {
            return Err(io::Error::other(format!(
                "{} is world-writable",
                dir.display()
            )));
        }
        if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
            match std::os::unix::net::UnixStream::connect(path) {
                Ok(_) => {
                    return Err(io::Error::new(
                        io::ErrorKind::AddrInUse,
                        "another process is already listening on the socket",
                    ));
                }
                Err(_) => fs::remove_file(path)?,
            }
        }
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o666))?;
        Ok(Self(listener))
    }
}

/// A client's shared memory segment and the leases tracked in it.
struct Segment {
    memory: Arc<SharedWords>,
    /// Keyed by slot index.
    leases: BTreeMap<u64, Arc<Lease>>,
}

struct Registry<E: Sockets> {
    front_end: Rc<FrontEnd<E>>,
    segments: RefCell<BTreeMap<ShortCircuitShmIdProto, Segment>>,
    /// One permit per KiB of [`COPIES_KIB_MAX`].
    memory: Arc<Semaphore>,
}

impl<E: Sockets> FrontEnd<E> {
    /// Starts serving short-circuit reads.
    pub fn listen_locally(self: &Rc<Self>, socket: DomainSocket) {
        let registry = Rc::new(Registry {
            front_end: Rc::clone(self),
            segments: RefCell::default(),
            memory: Arc::new(Semaphore::new(COPIES_KIB_MAX)),
        });
        self.env()
            .spawn("short-circuit listener", registry.accept(socket.0));
    }
}

impl<E: Sockets> Registry<E> {
    async fn accept(self: Rc<Self>, listener: UnixListener) {
        let env = self.front_end.env();
        // Clients beyond these limits read over TCP.
        let options = self.front_end.options();
        let max = options.connections_max.div_ceil(4);
        let limits =
            ListenerLimits::new("short_circuit_connections", max, max.div_ceil(4), options);
        loop {
            let accepted = listener
                .accept()
                .await
                .and_then(|(stream, _)| Ok((stream.peer_cred()?.uid(), stream)));
            let (user, mut stream) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!("cannot accept a short-circuit connection: {error}");
                    env.sleep_until(env.now().after_ms(ACCEPT_PAUSE_MS)).await;
                    continue;
                }
            };
            let Some(admission) = limits.admit(&format!("uid {user}")) else {
                continue;
            };
            let this = Rc::clone(&self);
            env.spawn("short-circuit connection", async move {
                if let Err(error) = this.serve(&mut stream).await {
                    tracing::debug!("short-circuit connection from uid {user}: {error}");
                }
                drop(admission);
            });
        }
    }

    async fn serve(&self, stream: &mut UnixStream) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        while let Some(operation) = self
            .with_timeout(next_operation(stream, &mut buffer))
            .await?
        {
            match operation {
                Operation::RequestShortCircuitShm => return self.hold_segment(stream).await,
                Operation::RequestShortCircuitFds(request) => match self.open(&request).await {
                    Ok((path, [data, checksums])) => {
                        let response = block_response(Status::Success, String::new());
                        let sent = self.respond(stream, &response, &[&data, &checksums]).await;
                        for file in [data, checksums] {
                            hadal_shard::close_file(&path, file);
                        }
                        sent?;
                    }
                    Err(fault) => {
                        // `ErrorUnsupported` affects one read, but the Java client never frees that
                        // read's slot. `Error` makes it avoid the socket for ten minutes, which is
                        // better if a full disk would otherwise leak a slot for every read.
                        let status = match fault.class {
                            FaultClass::InvalidToken => Status::ErrorAccessToken,
                            FaultClass::DiskFailed if request.slot_id.is_some() => Status::Error,
                            _ => Status::ErrorUnsupported,
                        };
                        if status == Status::ErrorAccessToken
                            && self.front_end.options().audit_token_errors
                        {
                            let local = Ipv4Addr::LOCALHOST.into();
                            self.front_end.refused_transfer(local, None, &fault.message);
                        }
                        self.respond(stream, &block_response(status, fault.message), &[])
                            .await?;
                    }
                },
                Operation::ReleaseShortCircuitFds(request) => {
                    let released = self.with_slot(request.slot_id, |segment, index| {
                        if let Some(lease) = segment.leases.remove(&index) {
                            lease.release();
                        }
                    });
                    let response = match released {
                        Ok(()) => ShortCircuitShmResponseProto::granted(None),
                        Err(fault) => ShortCircuitShmResponseProto::refused(
                            Status::ErrorInvalid,
                            fault.message,
                        ),
                    };
                    self.respond(stream, &response, &[]).await?;
                }
                _ => {
                    let message = "UnsupportedOperation: dfs.client.domain.socket.data.traffic";
                    let response = BlockOpResponseProto::new(Status::ErrorUnsupported, message);
                    return self.respond(stream, &response, &[]).await;
                }
            }
        }
        Ok(())
    }

    async fn with_timeout<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let timeout_ms = self.front_end.options().first_operation_ms;
        within(self.front_end.env(), timeout_ms, work)
            .await
            .ok_or(io::ErrorKind::TimedOut)?
    }

    /// Sends a response, followed by one byte that carries the descriptors of `files`, if there are
    /// any.
    async fn respond(
        &self,
        stream: &mut UnixStream,
        response: &impl Message,
        files: &[&File],
    ) -> io::Result<()> {
        let descriptors: Vec<_> = files.iter().map(|file| file.as_fd()).collect();
        self.with_timeout(async {
            stream
                .write_all(&response.encode_length_delimited_to_vec())
                .await?;
            if descriptors.is_empty() {
                return Ok(());
            }
            let send = || {
                let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
                let mut control = SendAncillaryBuffer::new(&mut space);
                assert!(
                    control.push(SendAncillaryMessage::ScmRights(&descriptors)),
                    "the control buffer has room for at most two file descriptors"
                );
                // A zero byte tells the client that it does not need to confirm receipt.
                sendmsg(
                    &*stream,
                    &[IoSlice::new(&[0])],
                    &mut control,
                    SendFlags::NOSIGNAL,
                )?;
                Ok(())
            };
            stream.async_io(Interest::WRITABLE, send).await
        })
        .await
    }

    /// Gives the client a shared memory segment that stays valid until this connection closes.
    async fn hold_segment(&self, stream: &mut UnixStream) -> io::Result<()> {
        let (memory, file) = new_segment()?;
        let random = || self.front_end.env().random_u64().cast_signed();
        let id = ShortCircuitShmIdProto {
            hi: random(),
            lo: random(),
        };
        let segment = Segment {
            memory: Arc::new(memory),
            leases: BTreeMap::new(),
        };
        self.segments.borrow_mut().insert(id, segment);
        let outcome = self
            .respond(
                stream,
                &ShortCircuitShmResponseProto::granted(Some(id)),
                &[&file],
            )
            .await;
        drop(file);
        if outcome.is_ok() {
            // The client sends nothing more, so this read waits until it disconnects.
            drop(stream.read_u8().await);
        }
        if let Some(segment) = self.segments.borrow_mut().remove(&id) {
            segment.leases.into_values().for_each(Lease::release);
        }
        outcome
    }

    fn with_slot<T>(
        &self,
        slot: ShortCircuitShmSlotProto,
        f: impl FnOnce(&mut Segment, u64) -> T,
    ) -> Result<T, Fault> {
        let mut segments = self.segments.borrow_mut();
        let index = u64::try_from(slot.slot_idx)
            .ok()
            .filter(|index| *index < SEGMENT_BYTES / SLOT_BYTES);
        match (segments.get_mut(&slot.shm_id), index) {
            (Some(segment), Some(index)) => Ok(f(segment, index)),
            _ => Err(Fault::new(
                FaultClass::InvalidArgument,
                format!("there is no shared memory slot {slot:?}"),
            )),
        }
    }

    /// Opens a replica's data file and checksum file. The path tells which disk they are on.
    async fn open(
        &self,
        request: &OpRequestShortCircuitAccessProto,
    ) -> Result<(PathBuf, [File; 2]), Fault> {
        request.header.check_single_block()?;
        let retry_fault = |message: String| Fault::new(FaultClass::Retry, message);
        if request.max_version < BLOCK_FORMAT_VERSION {
            return Err(retry_fault(format!(
                "the client cannot read block format {BLOCK_FORMAT_VERSION}"
            )));
        }
        let slot_of = |segment: &mut Segment, index| Slot {
            segment: Arc::clone(&segment.memory),
            index,
        };
        let slot = request
            .slot_id
            .map(|id| self.with_slot(id, slot_of))
            .transpose()?;
        let is_java_client = request.supports_receipt_verification.is_some();
        let lease = Arc::new(Lease::new(slot, is_java_client));
        let (header, borrower) = (request.header.clone(), Arc::clone(&lease));
        let block = header.block.block();
        let loan = self
            .front_end
            .send_and_wait(block.id, |reply| Job::Lend {
                header,
                borrower,
                reply,
            })
            .await?;

        let too_many = || retry_fault("too many replicas are open for short-circuit reads".into());
        let permits = self.reserve(&loan).ok_or_else(too_many)?;
        let opening = Arc::clone(&lease);
        let path = match &loan {
            Loan::Files([data, _]) => data.clone(),
            Loan::Copies(_) => PathBuf::new(),
        };
        let files = hadal_shard::reading(&path, move |_| opening.open(&loan, permits)).await;
        let files = files.map_err(|error| retry_fault(format!("cannot open {block}: {error}")))?;
        if let Some(id) = request.slot_id
            && let Some(old) =
                self.with_slot(id, |segment, index| segment.leases.insert(index, lease))?
        {
            old.release();
        }
        Ok((path, files))
    }

    /// Reserves the descriptors and the memory that opening `loan` takes.
    fn reserve(&self, loan: &Loan) -> Option<Vec<OwnedSemaphorePermit>> {
        let descriptors = &self.front_end.options().descriptors;
        let descriptor = || descriptors.try_acquire("a short-circuit read");
        let mut permits = vec![descriptor()?, descriptor()?];
        if let Loan::Copies([data, checksums]) = loan {
            let kib = ((data.len() + checksums.len()) >> 10).max(COPY_KIB_MIN);
            let memory = Arc::clone(&self.memory);
            permits.push(memory.try_acquire_many_owned(kib.try_into().ok()?).ok()?);
        }
        Some(permits)
    }
}

/// Reads the next operation. Returns `None` if the client has disconnected.
async fn next_operation(
    stream: &mut UnixStream,
    buffer: &mut BytesMut,
) -> io::Result<Option<Operation>> {
    loop {
        if let Some(operation) = take_operation(buffer).map_err(io::Error::other)? {
            return Ok(Some(operation));
        }
        buffer.reserve(1024);
        if stream.read_buf(buffer).await? == 0 {
            return Ok(None);
        }
    }
}

fn block_response(status: Status, message: String) -> BlockOpResponseProto {
    BlockOpResponseProto {
        short_circuit_access_version: Some(BLOCK_FORMAT_VERSION),
        ..BlockOpResponseProto::new(status, message)
    }
}

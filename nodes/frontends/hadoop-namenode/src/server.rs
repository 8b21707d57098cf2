//! Starts the front end on each network shard and distributes new connections among the shards.

use crate::connection;
use crate::front_end::{FrontEnd, ServerContext, Slot};
use crate::options::Options;
use async_channel::Receiver;
use hadal_env::{Sockets, TcpStream, next_connection};
use hadal_namenode::LocalCalls;
use std::rc::Rc;
use std::sync::Arc;

/// Maximum number of new connections queued per shard.
const INBOX_MAX: usize = 1024;

/// One shard's part of the front end, in a form that can be sent to that shard's thread. `D` is
/// [`Sockets::Detached`].
pub struct Server<D> {
    shared: Arc<ServerContext<D>>,
    inbox: Receiver<(D, Slot)>,
}

impl<D: 'static> Server<D> {
    /// Creates one server for each shard that serves clients. The caller must start all of them.
    #[must_use]
    pub fn for_shards(options: Options, shards: u16) -> Vec<Self> {
        let (senders, inboxes): (Vec<_>, Vec<_>) = (0..shards)
            .map(|_| async_channel::bounded(INBOX_MAX))
            .unzip();
        let shared = Arc::new(ServerContext::new(options, senders));
        let server = |inbox| Self {
            shared: Arc::clone(&shared),
            inbox,
        };
        inboxes.into_iter().map(server).collect()
    }

    /// Starts serving this shard's connections. The caller must also call
    /// [`listen`](FrontEnd::listen) on one of the returned front ends.
    pub fn start<E: Sockets<Detached = D>>(self, env: E, namenode: LocalCalls) -> Rc<FrontEnd<E>> {
        let Self { shared, inbox } = self;
        let front_end = Rc::new(FrontEnd {
            env,
            namenode,
            shared,
        });
        let running = Rc::clone(&front_end);
        front_end.env.spawn("hadoop connections", async move {
            while let Ok((socket, slot)) = inbox.recv().await {
                match running.env.attach(socket) {
                    Ok(stream) => running.serve(stream, slot),
                    Err(error) => running.log(format_args!(
                        "cannot take over a connection from another shard: {error}"
                    )),
                }
            }
        });
        front_end
    }
}

impl<E: Sockets> FrontEnd<E> {
    /// Starts accepting connections and assigns them to shards round-robin.
    pub fn listen(self: &Rc<Self>, listener: E::Listener) {
        let this = Rc::clone(self);
        self.env.spawn("hadoop listener", async move {
            for inbox in this.shared.inboxes.iter().cycle() {
                let (stream, slot) = this.admit_next(&listener).await;
                match this.env.detach(stream) {
                    // Shards only stop when the process exits.
                    Ok(socket) => drop(inbox.send((socket, slot)).await),
                    Err(error) => this.log(format_args!(
                        "cannot move a connection to another shard: {error}"
                    )),
                }
            }
        });
    }

    async fn admit_next(&self, listener: &E::Listener) -> (E::Stream, Slot) {
        let shared = &self.shared;
        if shared.options.kerberos.is_some() {
            // The connection limits apply after the login, so that clients without credentials
            // cannot use them up.
            let stream = next_connection(&self.env, listener).await;
            let login = shared.logins.enter(stream.peer_addr().ip());
            return (stream, Slot::Pending(login));
        }
        loop {
            let permit = shared.connection_permit().await;
            let stream = next_connection(&self.env, listener).await;
            match shared.admit(permit, stream.peer_addr().ip()) {
                Ok(admission) => {
                    return (
                        stream,
                        Slot::Admitted {
                            _admission: admission,
                        },
                    );
                }
                Err(fault) => self.log(format_args!("rejected a client: {}", fault.message)),
            }
        }
    }

    fn serve(self: &Rc<Self>, stream: E::Stream, slot: Slot) {
        let this = Rc::clone(self);
        self.env.spawn("hadoop connection", async move {
            if let Err(error) = connection::serve(&this, &stream, slot).await {
                tracing::debug!("connection from {} closed: {error}", stream.peer_addr());
            }
        });
    }
}

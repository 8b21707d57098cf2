//! A scripted NameNode, the server beside it, and clients that speak Hadoop RPC.

use bytes::{Buf, Bytes, BytesMut};
use hadal_env::{Conn, Net};
use hadal_hadoop::access::Access;
use hadal_hadoop::rpc::{
    IpcConnectionContextProto, RequestHeaderProto, RpcRequestHeaderProto, RpcResponseHeaderProto,
    UserInformationProto, frame_length,
};
use hadal_hadoop_namenode::{Options, Server};
use hadal_proto::Fault;
use hadal_proto::client::{ClientCall, ClientProtocol, FileStatus, Reply, Request, Response};
use hadal_quic::pki::{ClusterCa, Validity};
use hadal_quic::{Identity, Incoming, QuicNet, TransportOptions, accept};
use hadal_types::{InodeId, Role, TxId};
use prost::Message;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

type Script = dyn Fn(&Request) -> Result<Response, Fault> + Send + Sync;

/// The server with its NameNode.
pub(crate) struct World {
    pub(crate) address: SocketAddr,
    /// The requests that the NameNode received.
    pub(crate) asked: Arc<Mutex<Vec<ClientCall>>>,
    _namenode: QuicNet,
}

impl World {
    pub(crate) async fn new(
        script: impl Fn(&Request) -> Result<Response, Fault> + Send + Sync + 'static,
    ) -> Self {
        Self::with_access(Access::default(), script).await
    }

    /// A server that lets these clients in.
    pub(crate) async fn with_access(
        access: Access,
        script: impl Fn(&Request) -> Result<Response, Fault> + Send + Sync + 'static,
    ) -> Self {
        let (ca, _) = ClusterCa::generate("test", Validity::days(1)).unwrap();
        let issued = ca
            .issue(Role::Namenode, "nn1", &[], Validity::days(1))
            .unwrap();
        let identity = Identity::from_pem(
            ca.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
            SystemTime::now(),
        );
        let identity = identity.unwrap();
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let runtime = Arc::new(quinn::TokioRuntime);
        let options = TransportOptions::default();
        let net = QuicNet::new(socket, runtime, &identity, &options, true).unwrap();
        let asked = Arc::new(Mutex::new(Vec::new()));
        tokio::spawn(namenode(net.clone(), Arc::new(script), Arc::clone(&asked)));
        let mut options = Options::new("nn1", net.local_addr());
        options.listen = (Ipv4Addr::LOCALHOST, 0).into();
        options.access = access;
        let server = Server::bind(options, &identity).await.unwrap();
        let address = server.local_addr().unwrap();
        tokio::spawn(server.run());
        Self {
            address,
            asked,
            _namenode: net,
        }
    }
}

async fn namenode(net: QuicNet, script: Arc<Script>, asked: Arc<Mutex<Vec<ClientCall>>>) {
    while let Some(conn) = net.accept().await {
        let (script, asked) = (Arc::clone(&script), Arc::clone(&asked));
        tokio::spawn(async move {
            while let Ok(Incoming::Call(_, stream)) = accept(&conn).await {
                let (mut requests, writer) = stream.split::<ClientProtocol>();
                tokio::spawn(writer);
                let (script, asked) = (Arc::clone(&script), Arc::clone(&asked));
                tokio::spawn(async move {
                    while let Some((call, responder)) = requests.next().await {
                        let answer = script(&call.request);
                        asked.lock().unwrap().push(call);
                        responder.answer(answer.map(|response| Reply {
                            txid: TxId(1),
                            response,
                        }));
                    }
                });
            }
            drop(conn.closed().await);
        });
    }
}

/// A Hadoop client.
pub(crate) struct Client {
    stream: TcpStream,
    client_id: Bytes,
    next_call: i32,
}

impl Client {
    /// A client with this user, from a process with this id.
    pub(crate) async fn new(address: SocketAddr, user: &str, process: u8) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"hrpc\x09\0\0").await.unwrap();
        let mut client = Self {
            stream,
            client_id: Bytes::from(vec![process; 16]),
            next_call: 0,
        };
        let context = IpcConnectionContextProto {
            user_info: Some(UserInformationProto {
                effective_user: Some(user.into()),
                real_user: None,
            }),
            protocol: None,
        };
        client
            .send(-3, &[&context.encode_length_delimited_to_vec()])
            .await;
        client
    }

    pub(crate) async fn send(&mut self, call_id: i32, parts: &[&[u8]]) {
        let header = RpcRequestHeaderProto {
            rpc_kind: Some(2),
            rpc_op: Some(0),
            call_id,
            client_id: self.client_id.clone(),
            ..Default::default()
        };
        let mut frame = header.encode_length_delimited_to_vec();
        parts.iter().for_each(|part| frame.extend_from_slice(part));
        let length = u32::try_from(frame.len()).unwrap();
        self.stream.write_u32(length).await.unwrap();
        self.stream.write_all(&frame).await.unwrap();
    }

    /// Calls a method of ClientProtocol. Returns its response, or the class of the exception.
    pub(crate) async fn call<R: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, String> {
        let method = RequestHeaderProto {
            method_name: method.into(),
            declaring_class_protocol_name: "org.apache.hadoop.hdfs.protocol.ClientProtocol".into(),
            client_protocol_version: 1,
        };
        let call = self.next_call;
        self.next_call += 1;
        let (method, request) = (
            method.encode_length_delimited_to_vec(),
            request.encode_length_delimited_to_vec(),
        );
        self.send(call, &[&method, &request]).await;
        let (header, body) = self.answer().await.expect("the server goes on");
        assert_eq!(header.call_id, call as u32);
        match header.exception_class_name {
            Some(class) => Err(class),
            None => Ok(R::decode_length_delimited(body).unwrap()),
        }
    }

    /// The next answer; `None` when the server has closed the connection.
    pub(crate) async fn answer(&mut self) -> Option<(RpcResponseHeaderProto, Bytes)> {
        let mut buffer = BytesMut::new();
        loop {
            let length = frame_length(&buffer).unwrap();
            if length.is_some_and(|length| length <= buffer.len()) {
                buffer.advance(4);
                let mut frame = buffer.freeze();
                let header = RpcResponseHeaderProto::decode_length_delimited(&mut frame).unwrap();
                return Some((header, frame));
            }
            if self.stream.read_buf(&mut buffer).await.unwrap() == 0 {
                return None;
            }
        }
    }
}

/// A file or directory of that name and inode.
pub(crate) fn status(name: &str, inode: u64, is_dir: bool) -> FileStatus {
    FileStatus {
        name: name.into(),
        inode: InodeId(inode),
        is_dir,
        length: 0,
        replication: 1,
        block_size: 1 << 27,
        modified_ms: 0,
        accessed_ms: 0,
        permission: 0o755,
        owner: "ann".into(),
        group: "staff".into(),
        children: 0,
        under_construction: false,
        locations: None,
    }
}

//! A stand-in for Hadoop's KMS that can hang, roll keys and deny users.

use data_encoding::BASE64URL_NOPAD;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;

/// Serves the KMS's REST calls on 127.0.0.1 until it is dropped.
pub struct FakeKms {
    address: SocketAddr,
    server: Arc<Server>,
}

#[derive(Default)]
struct Server {
    store: Mutex<KeyStore>,
    resumed: Condvar,
}

#[derive(Default)]
struct KeyStore {
    /// Each zone key's length in bits, and its current version.
    keys: BTreeMap<String, (usize, u32)>,
    /// The unwrapped keys, by key name, version, IV and wrapped key.
    file_keys: BTreeMap<[String; 4], Vec<u8>>,
    denied: BTreeSet<String>,
    decrypters: Vec<String>,
    requests: usize,
    /// The only valid cookie, if a login is required.
    cookie: Option<String>,
    logins: usize,
    is_hung: bool,
    is_stopped: bool,
}

impl FakeKms {
    /// Starts a KMS that has no keys and requires no login.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let kms = Self {
            address: listener.local_addr().unwrap(),
            server: Arc::default(),
        };
        let server = Arc::clone(&kms.server);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if server.store.lock().unwrap().is_stopped {
                    return;
                }
                let (server, mut stream) = (Arc::clone(&server), BufReader::new(stream));
                thread::spawn(move || while server.serve(&mut stream).is_some() {});
            }
        });
        kms
    }

    fn store(&self) -> MutexGuard<'_, KeyStore> {
        self.server.store.lock().unwrap()
    }

    /// Returns the value for `kms.uri`.
    pub fn uri(&self) -> String {
        format!("kms://http@{}/kms", self.address)
    }

    /// Adds a zone key, whose first version is `NAME@0`.
    pub fn create_key(&self, name: &str, bits: usize) {
        self.store().keys.insert(name.into(), (bits, 0));
    }

    /// Gives a zone key its next version.
    pub fn roll(&self, name: &str) {
        self.store().keys.get_mut(name).unwrap().1 += 1;
    }

    /// Refuses to unwrap keys for `user`, including through `doAs`.
    pub fn deny(&self, user: &str) {
        self.store().denied.insert(user.into());
    }

    /// Holds back all responses, or releases them.
    pub fn hang(&self, is_hung: bool) {
        self.store().is_hung = is_hung;
        self.server.resumed.notify_all();
    }

    /// Invalidates all cookies, and asks for SPNEGO from now on. Any ticket is accepted.
    pub fn require_login(&self) {
        let signature = BASE64URL_NOPAD.encode(&random(16));
        self.store().cookie = Some(format!("hadoop.auth=\"t=kerberos&s={signature}\""));
    }

    /// Returns how many tickets have been presented.
    pub fn logins(&self) -> usize {
        self.store().logins
    }

    /// Returns how many requests have arrived, whether or not they were answered.
    pub fn requests(&self) -> usize {
        self.store().requests
    }

    /// Returns the unwrapped form of every key that was generated.
    pub fn file_keys(&self) -> Vec<Vec<u8>> {
        self.store().file_keys.values().cloned().collect()
    }

    /// Returns the effective user of each successful request to unwrap a key.
    pub fn decrypters(&self) -> Vec<String> {
        self.store().decrypters.clone()
    }
}

impl Drop for FakeKms {
    fn drop(&mut self) {
        self.store().is_stopped = true;
        self.hang(false);
        // Wake the thread that accepts connections.
        drop(TcpStream::connect(self.address));
    }
}

impl Server {
    /// Serves one request. Returns `None` to close the connection.
    fn serve(&self, stream: &mut BufReader<TcpStream>) -> Option<()> {
        let lines = stream.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
        let target = head.first()?.split(' ').nth(1)?;
        let header = |name: &str| {
            let mut fields = head.iter().filter_map(|it| it.split_once(": "));
            fields
                .find(|it| it.0.eq_ignore_ascii_case(name))
                .map(|it| it.1)
        };
        let mut body = vec![0; header("content-length").unwrap_or("0").parse().ok()?];
        stream.read_exact(&mut body).ok()?;

        let mut store = self.store.lock().unwrap();
        store.requests += 1;
        let mut store = self.resumed.wait_while(store, |it| it.is_hung).unwrap();
        if store.is_stopped {
            return None;
        }
        let has_ticket = header("authorization").is_some_and(|it| it.starts_with("Negotiate "));
        store.logins += usize::from(has_ticket);
        let (extra, (status, json)) = match store.cookie.clone() {
            Some(cookie) if has_ticket => (
                format!("Set-Cookie: {cookie}; HttpOnly\r\n"),
                store.respond(target, &body)?,
            ),
            Some(cookie) if header("cookie") != Some(cookie.as_str()) => (
                "WWW-Authenticate: Negotiate\r\n".to_owned(),
                (401, Value::Null),
            ),
            _ => (String::new(), store.respond(target, &body)?),
        };
        drop(store);
        let json = json.to_string();
        let response = format!(
            "HTTP/1.1 {status} -\r\n{extra}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{json}",
            json.len()
        );
        stream.get_mut().write_all(response.as_bytes()).ok()
    }
}

impl KeyStore {
    fn respond(&mut self, target: &str, body: &[u8]) -> Option<(u16, Value)> {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query: BTreeMap<_, _> = query
            .split('&')
            .filter_map(|it| it.split_once('='))
            .collect();
        let ["", "kms", "v1", kind, name, call] = path.split('/').collect::<Vec<_>>()[..] else {
            return Some((404, Value::Null));
        };
        let name = decode(name);
        Some(match (kind, call, self.keys.get(&name).copied()) {
            ("key", "_metadata", None) => (200, json!({})),
            ("key", "_metadata", Some((bits, _))) => (
                200,
                json!({ "cipher": "AES/CTR/NoPadding", "length": bits }),
            ),
            ("key", "_eek", None) => {
                exception(500, format!("No KeyVersion exists for key '{name}'"))
            }
            ("key", "_eek", Some((bits, version))) => {
                let count: usize = query.get("num_keys")?.parse().ok()?;
                (
                    200,
                    (0..count)
                        .map(|_| self.generate(&name, bits, version))
                        .collect(),
                )
            }
            ("keyversion", "_eek", _) => {
                let user = query.get("doAs").or(query.get("user.name")).copied();
                self.decrypt(decode(user.unwrap_or_default()), name, body)?
            }
            _ => (404, Value::Null),
        })
    }

    fn generate(&mut self, name: &str, bits: usize, version: u32) -> Value {
        let version = format!("{name}@{version}");
        let [iv, wrapped] = [16, bits / 8].map(|len| BASE64URL_NOPAD.encode(&random(len)));
        let inner = json!({ "name": name, "versionName": "EEK", "material": wrapped });
        let key = json!({ "versionName": version, "iv": iv, "encryptedKeyVersion": inner });
        self.file_keys
            .insert([name.into(), version, iv, wrapped], random(bits / 8));
        key
    }

    fn decrypt(&mut self, user: String, version: String, body: &[u8]) -> Option<(u16, Value)> {
        if self.denied.contains(&user) {
            return Some(exception(
                403,
                format!("User:{user} not allowed to do 'DECRYPT_EEK'"),
            ));
        }
        let body: Value = serde_json::from_slice(body).ok()?;
        let field = |name: &str| body[name].as_str().map(str::to_owned);
        let id = [field("name")?, version, field("iv")?, field("material")?];
        let Some(key) = self.file_keys.get(&id) else {
            return Some(exception(400, format!("this KMS did not generate {id:?}")));
        };
        self.decrypters.push(user);
        Some((
            200,
            json!({ "versionName": "EK", "material": BASE64URL_NOPAD.encode(key) }),
        ))
    }
}

fn exception(status: u16, message: String) -> (u16, Value) {
    (status, json!({ "RemoteException": { "message": message } }))
}

fn random(len: usize) -> Vec<u8> {
    let seed = RandomState::new();
    (0..len).map(|index| seed.hash_one(index) as u8).collect()
}

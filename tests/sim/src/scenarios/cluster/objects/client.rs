//! A client of the `objects` scenario.
//!
//! Objects describe themselves. The only header names the last change, and the digest holds the
//! seed and the length of the contents, so a reader can check whatever it finds.

use super::super::model::content;
use super::super::nodes::{BLOCK_BYTES, Dfs};
use super::ledger::{LOG, Ledger};
use super::{DIRECTORY, GRACE_PERIOD, path_of};
use crate::node::NodeId;
use crate::report::Invariant;
use crate::rng::Rng;
use crate::world::Handle;
use bytes::Bytes;
use hadal_client_core::{ClientError, CreateOptions, FaultClass, ObjectStatus, StageOptions};
use hadal_proto::client::{Request, Response};
use hadal_proto::object::{Digests, ETag, Header, ObjectMetadata};
use hadal_proto::staging::{Completion, Condition, Destination, Overrides, Parents, PartTag};
use std::rc::Rc;
use std::time::Duration;

const KEYS: [&str; 2] = ["f", "a/b/f"];
pub(super) const MARKER: &str = "a/";
/// Lets the clients write in each other's directories.
pub(super) const UMASK: u16 = 0;

#[derive(Clone)]
pub(super) struct Client {
    pub(super) world: Handle,
    pub(super) dfs: Dfs,
    pub(super) ledger: Rc<Ledger>,
}

/// An object that a client is about to write.
struct Draft {
    key: String,
    change: usize,
    options: StageOptions,
    bytes: Bytes,
    hash: [u8; 16],
}

fn headers(change: usize) -> Vec<Header> {
    vec![Header {
        name: change.to_string(),
        value: Vec::new(),
    }]
}

fn destination(condition: Condition) -> Destination {
    Destination {
        parents: Parents::Implicit,
        umask: Some(UMASK),
        condition,
        force: false,
    }
}

fn bytes_for(hash: [u8; 16]) -> Vec<u8> {
    let hash = u128::from_be_bytes(hash);
    content((hash >> 64) as u64, 0, hash as u64)
}

fn found<T>(outcome: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match outcome {
        Err(error) if error.is_not_found() => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl Draft {
    fn new(key: &str, change: usize, condition: Condition, rng: &mut Rng) -> Self {
        let length = *rng.one_of(&[0, 100, 5_000, 5_000, BLOCK_BYTES, BLOCK_BYTES + 9]);
        let hash = (u128::from(rng.below(u64::MAX)) << 64 | u128::from(length)).to_be_bytes();
        let file = CreateOptions {
            permission: 0o666,
            first_block: rng.chance(1, 2),
            ..CreateOptions::default()
        };
        let options = StageOptions {
            headers: headers(change),
            is_batched: change.is_multiple_of(2),
            ..StageOptions::new(file, destination(condition))
        };
        Self {
            key: key.into(),
            change,
            options,
            bytes: bytes_for(hash).into(),
            hash,
        }
    }
}

impl Client {
    /// Starts a writer and a reader, which run until the node's process is killed.
    pub(super) fn start(&self, node: NodeId, rng: &mut Rng) {
        for writes in [true, false] {
            self.world
                .spawn_on(node, "object client", self.clone().run(writes, rng.fork()));
        }
    }

    async fn run(self, writes: bool, mut rng: Rng) {
        loop {
            self.pause(&mut rng).await;
            let key = match rng.chance(1, 3) {
                true => format!("{LOG}{}", self.world.now().as_secs() / 3),
                false => KEYS[rng.index(KEYS.len())].into(),
            };
            let outcome = if !writes {
                // With an offset, the reader has to ask for the first block after its pause.
                let offset = *rng.one_of(&[0, BLOCK_BYTES]);
                self.read(&key, offset, Duration::from_millis(rng.below(6_000)))
                    .await
            } else if rng.chance(1, 10) {
                self.toggle_marker(&mut rng).await
            } else {
                self.change(&key, &mut rng).await
            };
            if let Err(error) = outcome
                && matches!(
                    error.class(),
                    Some(FaultClass::Internal | FaultClass::InvalidPart)
                )
            {
                self.world
                    .violate(Invariant::P10, format!("{key}: {error}"));
            }
        }
    }

    async fn pause(&self, rng: &mut Rng) {
        self.world
            .sleep(Duration::from_millis(rng.range(1, 1_000)))
            .await;
    }

    /// Checks the result of a lookup that began at `start`.
    fn observe(&self, key: &str, start: Duration, object: Option<&ObjectStatus>) {
        if self
            .ledger
            .ended_before(key, object.and_then(|it| it.0.version), start)
        {
            self.ledger
                .violate(format!("{key} went back to {object:?}"));
        }
        if let Some((_, metadata)) = object {
            match metadata.headers.as_slice() {
                [header] => self
                    .ledger
                    .decide(header.name.parse().expect("a number"), true),
                other => self
                    .ledger
                    .violate(format!("{key} has the headers {other:?}")),
            }
        }
    }

    /// Opens an object, waits, and expects the bytes that it had when it was opened.
    pub(super) async fn read(
        &self,
        key: &str,
        offset: u64,
        pause: Duration,
    ) -> Result<(), ClientError> {
        let start = self.world.now();
        let opened = found(
            self.dfs
                .objects()
                .open_object(&path_of(key), offset, false)
                .await,
        )?;
        self.observe(key, start, opened.as_ref().map(|it| &it.0));
        let Some(((status, _), mut stream)) = opened else {
            return Ok(());
        };
        self.world.sleep(pause).await;
        let is_replaced = self
            .ledger
            .ended_before(key, status.version, self.world.now());
        let outcome = stream.read_to_end().await;
        let elapsed = self.world.now() - start;
        if elapsed < GRACE_PERIOD && matches!(outcome, Err(ClientError::FileGone { .. })) {
            self.ledger
                .violate(format!("{key} was gone {elapsed:?} after it was opened"));
        }
        if Some(outcome?) != status.digest.map(|it| bytes_for(it.hash)) {
            self.ledger
                .violate(format!("the bytes of {key} do not match {status:?}"));
        }
        self.world
            .count("replaced objects read to the end", is_replaced.into());
        Ok(())
    }

    /// Looks up an object, and changes it on the condition that nobody else has.
    async fn change(&self, key: &str, rng: &mut Rng) -> Result<(), ClientError> {
        let (path, start, objects) = (path_of(key), self.world.now(), self.dfs.objects());
        let object = found(objects.object(&path, false).await)?;
        self.observe(key, start, object.as_ref());
        let version = object.and_then(|it| it.0.version);
        let change = self.ledger.begin(key, version);
        let condition = version.map_or(Condition::Absent, |version| Condition::Version { version });
        let outcome = match rng.below(7) {
            0 if version.is_some() && !key.starts_with(LOG) => {
                self.pause(rng).await;
                objects.delete_object(&path, condition, UMASK).await
            }
            1 if version.is_some() => {
                self.pause(rng).await;
                let metadata = Box::new(ObjectMetadata {
                    digests: None,
                    headers: headers(change),
                });
                let response = self
                    .dfs
                    .call(Request::SetObjectMetadata {
                        path,
                        version,
                        metadata,
                    })
                    .await;
                response.map(|it| it == Response::Flag { value: true })
            }
            2 | 3 => {
                self.upload(Draft::new(key, change, condition, rng), rng)
                    .await
            }
            _ => self
                .put(Draft::new(key, change, condition, rng), rng)
                .await
                .map(|()| true),
        };
        let has_won = match outcome.as_ref().err().and_then(ClientError::class) {
            Some(FaultClass::ConditionFailed | FaultClass::NotFound) => false,
            _ => outcome?,
        };
        self.ledger.decide(change, has_won);
        self.world.count("conditional changes won", has_won.into());
        self.world
            .count("conditional changes lost", (!has_won).into());
        Ok(())
    }

    async fn put(&self, draft: Draft, rng: &mut Rng) -> Result<(), ClientError> {
        let Draft {
            key,
            change,
            options,
            bytes,
            hash,
        } = draft;
        let mut file = self.dfs.objects().stage(&path_of(&key), options).await?;
        file.write_bytes(bytes).await?;
        self.pause(rng).await;
        let name = change.to_string();
        let has_snapshot = rng.chance(1, 2)
            && self
                .dfs
                .create_snapshot(DIRECTORY, Some(&name))
                .await
                .is_ok();
        let digests = Digests {
            etag: ETag { hash, parts: 0 },
            checksum: None,
            parts: Vec::new(),
        };
        let outcome = file.publish(Some(digests), Overrides::default()).await;
        // This must do no harm if the file was published after all.
        if rng.chance(1, 2) {
            let _ = file.discard().await;
        }
        if has_snapshot {
            self.world.count("snapshots taken while staging", 1);
            let path = format!("{DIRECTORY}/.snapshot/{name}/{key}");
            if self
                .dfs
                .file_status(&path)
                .await
                .is_ok_and(|it| it.digest.is_some_and(|it| it.hash == hash))
            {
                self.ledger
                    .violate(format!("{path} was published after its snapshot"));
            }
            let _ = self.dfs.delete_snapshot(DIRECTORY, &name).await;
        }
        outcome.map(drop)
    }

    /// Uploads two parts, and one that is replaced or left out. Returns `false` after aborting.
    async fn upload(&self, draft: Draft, rng: &mut Rng) -> Result<bool, ClientError> {
        let (path, objects) = (path_of(&draft.key), self.dfs.objects());
        let upload = objects.create_upload(&path, &draft.options, None).await?;
        let tag = |number| PartTag {
            number,
            md5: draft.hash,
        };
        let middle = rng.index(draft.bytes.len() + 1);
        for (number, bytes) in [
            (*rng.one_of(&[1, 3]), Bytes::from_static(b"unused")),
            (2, draft.bytes.slice(middle..)),
            (1, draft.bytes.slice(..middle)),
        ] {
            let mut part = objects.stage_part(&path, upload, true, None, None).await?;
            part.write_bytes(bytes).await?;
            part.commit_part(upload, tag(number), None).await?;
        }
        self.pause(rng).await;
        if rng.chance(1, 4) {
            self.dfs.call(Request::AbortUpload { path, upload }).await?;
            return Ok(false);
        }
        let completion = Completion {
            parts: vec![tag(1), tag(2)],
            part_len_min: 0,
            md5: draft.hash,
            checksum: None,
            condition: draft.options.destination.condition,
            copy: None,
        };
        let first = objects
            .complete_upload(&path, upload, completion.clone())
            .await?;
        self.ledger.decide(draft.change, true);
        self.pause(rng).await;
        match objects.complete_upload(&path, upload, completion).await {
            Ok(second) if second == first => {}
            Err(error) if error.class() != Some(FaultClass::NoSuchUpload) => return Err(error),
            second => self.ledger.violate(format!(
                "completing {path} returned {first:?}, and then {second:?}"
            )),
        }
        Ok(true)
    }

    async fn toggle_marker(&self, rng: &mut Rng) -> Result<(), ClientError> {
        let (path, condition) = (path_of(MARKER), Condition::Any);
        let request = match rng.chance(1, 2) {
            true => Request::PutDirectory {
                path,
                destination: destination(condition),
                headers: Vec::new(),
            },
            false => Request::DeleteObject {
                path,
                condition,
                umask: UMASK,
            },
        };
        self.dfs.call(request).await.map(drop)
    }
}

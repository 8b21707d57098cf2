//! The steps of a run, and how they are chosen.

use super::tree::{Tree, ancestors};
use data_encoding::HEXLOWER;
use harness::Rng;

pub(super) const USERS: [&str; 3] = ["ann", "bob", "eve"];
pub(super) const STATIC_GROUPS: &str = "[{ user = 'ann', groups = ['staff'] }, \
    { user = 'bob', groups = ['staff', 'audit'] }, { user = 'eve', groups = ['audit'] }]";
/// All the data of a run fits in half a block, so space quotas only limit the number of open blocks.
pub(super) const BLOCK: u64 = 1 << 20;

const FILE_MODES: [&str; 6] = ["666", "660", "640", "622", "600", "444"];
/// The owner keeps full access, or the twin could not create a PUT's directories and then its file.
const DIRECTORY_MODES: [&str; 9] = [
    "1777", "777", "775", "770", "755", "744", "733", "711", "700",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    Hadoop,
    Native,
    WebHdfs,
}

impl Protocol {
    pub(super) const ALL: [Self; 3] = [Self::Hadoop, Self::Native, Self::WebHdfs];
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Create,
    Overwrite,
    Append,
}

/// What a file system client does with a path.
#[derive(Debug)]
pub(super) enum Call {
    Read,
    /// Returns names separated by spaces. Those of directories end with a slash.
    List,
    Write(Mode, String),
    /// Writes and flushes, and keeps the stream open under this ID.
    Open(u64, Mode, String),
    Flush(u64, String),
    Close(u64),
    Access(&'static str),
    Mkdirs,
    Delete {
        recursive: bool,
    },
    Rename(String),
    Chmod(&'static str),
    Chown(&'static str, &'static str),
    ModifyAcl(String),
    RemoveAcl,
    SetQuota {
        names: Option<u64>,
        space: Option<u64>,
    },
}

/// How an S3 client changes a key.
#[derive(Debug)]
pub(super) enum Change {
    Put(String),
    PutDirectory,
    CopyFrom(String),
    Delete {
        slash: bool,
    },
    /// Starts a multipart upload and sends its only part. Returns the upload's ID and the part's ETag.
    Upload(String),
    Complete {
        receipt: String,
        data: String,
    },
}

#[derive(Debug)]
pub(super) enum Action {
    /// Reads a file over every protocol.
    Read,
    /// Lists a directory over every protocol.
    List {
        recursive: bool,
    },
    Call(Protocol, Call),
    S3(Change),
}

pub(super) struct Step {
    pub(super) user: String,
    pub(super) path: String,
    pub(super) action: Action,
}

/// A file that is open in both trees.
pub(super) struct Stream {
    pub(super) id: u64,
    pub(super) protocol: Protocol,
    pub(super) user: String,
    /// The file's inode in the mixed tree, which identifies it after a rename.
    pub(super) inode: u64,
}

pub(super) struct Generator<'a> {
    pub(super) rng: &'a mut Rng,
    pub(super) superuser: &'a str,
    pub(super) tree: &'a Tree,
    pub(super) streams: &'a [Stream],
    /// The steps that complete the unfinished uploads.
    pub(super) completions: &'a mut Vec<Step>,
}

impl Generator<'_> {
    pub(super) fn step(mut self) -> Step {
        let continued = match self.rng.below(24) {
            0 | 1 => self.continue_stream(),
            2 => self.complete_upload(),
            _ => None,
        };
        continued.unwrap_or_else(|| {
            let (path, action) = match self.rng.below(20) {
                0 | 1 => (self.existing(false), Action::Read),
                2 => {
                    let recursive = self.rng.chance(1, 2);
                    let path = self.existing(true);
                    (
                        self.tree.nearest_directory(&path).into(),
                        Action::List { recursive },
                    )
                }
                3..=9 => self.change(),
                _ => self.call(),
            };
            let user = self.user(&path, &action);
            Step { user, path, action }
        })
    }

    fn continue_stream(&mut self) -> Option<Step> {
        let stream = self.rng.pick(self.streams)?;
        let call = match self.rng.chance(2, 3) {
            true => Call::Flush(stream.id, self.data()),
            false => Call::Close(stream.id),
        };
        Some(Step {
            user: stream.user.clone(),
            path: self.tree.path_of(stream.inode)?.into(),
            action: Action::Call(stream.protocol, call),
        })
    }

    fn complete_upload(&mut self) -> Option<Step> {
        // The twin would need quota for an open block, which the upload no longer has.
        let has_quota = |path: &str| {
            self.tree
                .get(path)
                .is_some_and(|it| it.space_quota.is_some())
        };
        let index = self
            .completions
            .iter()
            .position(|it| !ancestors(&it.path).any(has_quota))?;
        Some(self.completions.remove(index))
    }

    fn change(&mut self) -> (String, Action) {
        let (path, change) = match self.rng.below(14) {
            0..=2 => (self.path(false), Change::Put(self.data())),
            3 => (self.existing(false), Change::Put(self.data())),
            4 => (self.path(true), Change::PutDirectory),
            5 => (self.path(false), Change::CopyFrom(self.existing(false))),
            6 => (self.existing(false), Change::CopyFrom(self.existing(false))),
            7 | 8 => (self.path(false), Change::Upload(self.data())),
            9..=11 => (self.existing(false), Change::Delete { slash: false }),
            _ => {
                let slash = self.rng.chance(3, 4);
                (self.existing(true), Change::Delete { slash })
            }
        };
        (path, Action::S3(change))
    }

    fn call(&mut self) -> (String, Action) {
        let mut protocol = *self.rng.one_of(&Protocol::ALL);
        let is_dir = self.rng.chance(1, 2);
        let mut path = self.existing(is_dir);
        let is_dir = self.tree.get(&path).map_or(is_dir, |it| it.is_dir);
        let call = match self.rng.below(22) {
            choice @ 0..=6 => {
                let mode = *self
                    .rng
                    .one_of(&[Mode::Create, Mode::Overwrite, Mode::Append]);
                path = match mode {
                    Mode::Append => self.existing(false),
                    Mode::Create | Mode::Overwrite => self.path(false),
                };
                if choice < 4 {
                    Call::Write(mode, self.data())
                } else {
                    protocol = *self.rng.one_of(&[Protocol::Hadoop, Protocol::Native]);
                    Call::Open(self.rng.next_u64(), mode, self.data())
                }
            }
            7 | 8 => {
                path = self.path(true);
                Call::Mkdirs
            }
            9 => Call::Delete {
                recursive: self.rng.chance(3, 4),
            },
            10 | 11 => Call::Rename(self.path(is_dir)),
            12..=14 if is_dir => Call::Chmod(self.word(&DIRECTORY_MODES)),
            12..=14 => Call::Chmod(self.word(&FILE_MODES)),
            15 => Call::Chown(self.word(&USERS), self.word(&["staff", "audit"])),
            16..=18 => Call::ModifyAcl(self.acl(is_dir)),
            19 => Call::RemoveAcl,
            20 => Call::Access(self.word(&["r--", "-w-", "r-x"])),
            _ => {
                path = self.existing(true);
                Call::SetQuota {
                    names: self.rng.chance(1, 2).then(|| self.rng.range(1, 4)),
                    space: self
                        .rng
                        .chance(1, 2)
                        .then(|| self.rng.below(2) * BLOCK + BLOCK / 2),
                }
            }
        };
        (path, Action::Call(protocol, call))
    }

    /// Prefers a user who is likely to succeed, so that the tree keeps changing.
    fn user(&mut self, path: &str, action: &Action) -> String {
        if self.rng.chance(2, 5) {
            self.word(&USERS).into()
        } else if let Action::Call(_, Call::Chown(..) | Call::SetQuota { .. }) = action {
            self.superuser.into()
        } else {
            ancestors(path)
                .find_map(|it| self.tree.get(it))
                .unwrap()
                .owner
                .clone()
        }
    }

    fn acl(&mut self, is_dir: bool) -> String {
        let who = self.word(&[
            "user:ann",
            "user:bob",
            "user:eve",
            "group:audit",
            "group:",
            "mask:",
            "other:",
        ]);
        let access = self.word(&["rwx", "rwx", "r-x", "-wx", "---"]);
        match is_dir && self.rng.chance(1, 2) {
            true => format!("default:{who}:{access}"),
            false => format!("{who}:{access}"),
        }
    }

    /// Returns one of a few paths, so that steps collide. Files and directories rarely swap names.
    fn path(&mut self, is_dir: bool) -> String {
        let depth = self.rng.below(if is_dir { 2 } else { 3 });
        let parent: String = (0..depth).map(|_| self.word(&["/a", "/b", "/c"])).collect();
        match is_dir == self.rng.chance(19, 20) {
            true => parent + self.word(&["/a", "/b", "/c"]),
            false => parent + self.word(&["/f", "/g"]),
        }
    }

    /// Returns a path that usually exists, and is never the root.
    fn existing(&mut self, is_dir: bool) -> String {
        let entries = self.tree.entries.iter().skip(1);
        let found: Vec<_> = entries.filter(|(_, it)| it.is_dir == is_dir).collect();
        match found.is_empty() || self.rng.chance(1, 10) {
            true => self.path(is_dir),
            false => self.rng.one_of(&found).0.clone(),
        }
    }

    /// Returns up to three checksum chunks of text.
    fn data(&mut self) -> String {
        let length = 1 + self.rng.index(768);
        HEXLOWER.encode(&self.rng.bytes(length))
    }

    fn word(&mut self, words: &[&'static str]) -> &'static str {
        words[self.rng.index(words.len())]
    }
}

//! Mixes object calls at random with every other call, under every spelling of a path. There is no
//! model: the namespace only has to stay consistent, survive restarts and leak nothing.

use crate::datanode::{BLOCK, Node, add, register_nodes, report_received, truncate, with_length};
use crate::hidden_names::{bob, calls};
use crate::quotas::{set_policy, space_quota};
use crate::snapshots::{create_snapshot, delete_snapshot};
use crate::staging::{Upload, create_upload, delete_object, publish, stage};
use crate::support::{World, chmod, concat, config, delete, load, reload, rename, root};
use hadal_namesystem::{Namesystem, NamesystemConfig};
use hadal_proto::client::{Request, Response};
use hadal_proto::inode_path;
use hadal_proto::staging::{Condition, Written};
use hadal_types::{Block, BlockId, GenerationStamp, InodeId};
use test_support::{Rng, effort};

struct Run {
    world: World,
    nodes: Vec<Node>,
    rng: Rng,
    /// Loaded from an image at the start of the world's journal.
    standby: Namesystem,
    /// Calls that finish something, and are sent later.
    deferred: Vec<Request>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut world = World::with(NamesystemConfig {
            grace_period_ms: 3_000,
            grace_blocks_max: 8,
            ..config()
        });
        let nodes = register_nodes(&mut world, 3);
        world.journal.clear();
        let (standby, rng) = (reload(&world.ns), Rng::new(seed));
        Self {
            world,
            nodes,
            rng,
            standby,
            deferred: Vec::new(),
        }
    }

    /// Picks any inode, including staged, retired and deleted ones.
    fn inode(&mut self) -> InodeId {
        let view = self.world.ns.view();
        let ids = (InodeId::ROOT.0..=view.last_ids().inode.0).map(InodeId);
        let ids: Vec<_> = ids.filter(|it| view.tree().get(*it).is_some()).collect();
        *self.rng.one_of(&ids)
    }

    fn path(&mut self) -> String {
        let mut path = match self.rng.below(8) {
            0 | 1 => "/.reserved/.buckets/bucket".into(),
            2 | 3 => inode_path(self.inode()),
            4 => "/a/.snapshot/s".into(),
            5 => "/b".into(),
            _ => "/a".into(),
        };
        for _ in 0..self.rng.below(4) {
            path.push_str(if self.rng.chance(1, 2) { "/a" } else { "/b" });
        }
        path
    }

    fn write(&mut self, stage: Request) -> Option<Written> {
        let Ok(Response::Created { status, .. }) = self.world.call(stage) else {
            return None;
        };
        let (inode, mut last) = (status.inode, None);
        for _ in 0..self.rng.below(3) {
            let Ok(Response::LocatedBlock { block }) = self.world.call(add("", inode, last)) else {
                break;
            };
            last = Some(with_length(block?.block, BLOCK));
            report_received(&mut self.world, &mut self.nodes, last?);
        }
        Some(Written { inode, last })
    }

    /// Prepares and returns the next call.
    fn request(&mut self) -> Option<Request> {
        let (path, name) = (self.path(), *self.rng.one_of(&["s", "t"]));
        let top = *self.rng.one_of(&["/a", "/b"]);
        Some(match self.rng.below(40) {
            0..8 => publish(&path, self.write(stage(&path))?, Condition::Any),
            8 | 9 => {
                let response = self.world.call(create_upload(&path, BLOCK)).ok()?;
                let upload = Upload::created(&path, response);
                for number in 1..=3 {
                    let part = self.write(upload.stage())?;
                    self.world.call(upload.commit(number, part)).ok()?;
                }
                upload.complete(&[1, 3], |_| {})
            }
            10..14 => {
                let inode = self.inode();
                delete_object(&self.world.ns.view().path_of(inode), Condition::Any)
            }
            14 | 15 => delete_object(&format!("{path}/"), Condition::Any),
            16..19 => rename(&inode_path(self.inode()), &path, true),
            19 => delete(&path, true),
            20 | 21 => {
                self.world
                    .call(Request::AllowSnapshot { path: top.into() })
                    .ok()?;
                create_snapshot(top, name)
            }
            22 | 23 => delete_snapshot(top, name),
            24 => space_quota(&path, self.rng.below(200) * BLOCK),
            25 => set_policy(&path, "ONE_SSD"),
            26 => truncate(&inode_path(self.inode()), BLOCK),
            27 => concat(&format!("{path}/a"), &[&format!("{path}/b")]),
            28 => chmod(&path, 0o777),
            29 => Request::CreateBucket {
                name: "bucket".into(),
                path,
                owns_directory: self.rng.chance(1, 2),
            },
            _ => {
                let inode = self.inode();
                let last = self.world.ns.view().tree().owned_blocks(inode).last();
                let missing = Block {
                    id: BlockId(1),
                    generation_stamp: GenerationStamp(1),
                    length: 0,
                };
                self.rng
                    .one_of(&calls(&path, inode, last.unwrap_or(missing)))
                    .clone()
            }
        })
    }

    fn step(&mut self) {
        let request = self.request();
        self.deferred.extend(request);
        if self.deferred.len() > 3 {
            let request = self.deferred.swap_remove(self.rng.index(4));
            let caller = if self.rng.chance(1, 8) { bob() } else { root() };
            // Some calls wait for DataNodes, so there may be no answer.
            let call = (1 << 40) + self.world.ns.applied().0;
            self.world.send(&caller, 1, call, request);
        }
        // Leave most cleanups unfinished.
        if self.rng.chance(1, 8) {
            self.world.advance(*self.rng.one_of(&[1, 10, 1_000]));
            for node in &self.nodes {
                node.send_heartbeat(&mut self.world);
            }
        }
    }

    fn check(&mut self) {
        let view = self.world.ns.view();
        for (txid, edit) in self.world.journal.drain(..) {
            self.standby.replay(self.world.now, txid, &edit);
        }
        assert_eq!(self.standby.view().digest(), view.digest());
        for view in [self.standby.view(), view.clone(), view.clone().settled()] {
            view.verify().unwrap();
        }
        self.standby = load(view, self.world.ns.config());
    }

    fn delete_everything(&mut self) {
        let (view, world) = (self.world.ns.view(), &mut self.world);
        for it in view.snapshots() {
            world.ok(delete_snapshot(&inode_path(it.directory), it.name));
        }
        for name in world.names("/") {
            world.ok(delete(&format!("/{name}"), true));
        }
        world.wall_ms += 2 * config().upload_expiry_ms;
        world.advance(140_000);
    }
}

#[test]
fn mixed_calls_keep_the_namespace_consistent() {
    for seed in 0..effort::count(2, 20) {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        for _ in 0..60 {
            (0..8).for_each(|_| run.step());
            run.check();
        }
        run.delete_everything();
        run.check();
        let counts = run.world.ns.view().tree().counts();
        assert_eq!((counts.directories, counts.files, counts.blocks), (1, 0, 0));
    }
}

//! Tests pages against a simple model.

use super::*;
use alloc::collections::BTreeMap;
use alloc::string::String;
use hadal_types::InodeId;

fn block(id: u64) -> Block {
    Block {
        id: BlockId(id),
        generation_stamp: GenerationStamp(id + 1),
        length: id * 3,
    }
}

fn file(blocks: BlockList) -> Inode {
    let body = FileBody {
        block_size: 128,
        replication: 3,
        is_open: true,
        blocks,
    };
    Inode::new(0o644, 5, 7, Body::File(body))
}

/// The expected state of an inode.
#[derive(Clone, PartialEq, Debug)]
struct Model {
    name: String,
    parent: u64,
    times: (u64, u64),
    permission: u16,
    owner: u32,
    content: Content,
}

#[derive(Clone, PartialEq, Debug)]
enum Content {
    Directory(Vec<u64>),
    File {
        block_size: u64,
        replication: u16,
        is_open: bool,
        blocks: Vec<Block>,
    },
}

fn to_model(inode: InodeRef<'_>, name: &str) -> Model {
    let content = match inode.file() {
        None => {
            assert!(inode.is_dir());
            let ids = inode.children().map(|children| children.iter().collect());
            assert_eq!(inode.child_count(), ids.as_ref().map_or(0, Vec::len));
            Content::Directory(ids.unwrap_or_default())
        }
        Some(file) => {
            assert!(inode.children().is_none());
            Content::File {
                block_size: file.block_size,
                replication: file.replication,
                is_open: file.is_open,
                blocks: file.blocks.iter().collect(),
            }
        }
    };
    Model {
        name: name.into(),
        parent: inode.parent(),
        times: (inode.modified_ms(), inode.accessed_ms()),
        permission: inode.permission(),
        owner: inode.owner(),
        content,
    }
}

fn check(page: &InodePage, model: &BTreeMap<u32, Model>) {
    for slot in 0..PAGE_IDS as u32 {
        let found = page
            .raw(slot)
            .map(|(inode, name)| to_model(inode, super::text(name)));
        assert_eq!(found.as_ref(), model.get(&slot));
        let name = model.get(&slot).map(|it| it.name.as_bytes());
        assert_eq!(page.name(slot), name);
    }
    let all: BTreeMap<u32, Model> = page
        .iter()
        .map(|(slot, inode, name)| (slot, to_model(inode, name)))
        .collect();
    assert_eq!(&all, model);
    assert_eq!(page.is_empty(), model.is_empty());
    // The page stores no unused or duplicate entries.
    let is_used = |index: usize| {
        page.records
            .iter()
            .any(|it| usize::from(it.common) == index)
    };
    assert!((0..page.common.len()).all(is_used));
    assert!(
        (0..page.common.len()).all(|index| !page.common[..index].contains(&page.common[index]))
    );
    let mut overflow: Vec<usize> = page.records.iter().filter_map(Record::overflow).collect();
    overflow.sort_unstable();
    assert!(overflow.into_iter().eq(0..page.overflow.len()));
}

#[test]
fn page_matches_model_under_random_operations() {
    let mut page = InodePage::default();
    let mut model: BTreeMap<u32, Model> = BTreeMap::new();
    let mut rng = hadal_types::Random::new(3);
    let mut random_below = |bound: u64| rng.next_u64() % bound;
    let mut views: Vec<(InodePage, BTreeMap<u32, Model>)> = Vec::new();
    for round in 0..20_000u64 {
        let slot = random_below(64) as u32;
        let value = random_below(1 << 20);
        let name = alloc::format!("n{round:0width$}", width = random_below(600) as usize);
        let choice = random_below(16);
        let Some(modeled) = model.get_mut(&slot) else {
            let is_dir = choice % 3 == 0;
            let mut inode = Inode::new(0o755, value as u32 % 9, value, Body::Directory);
            inode.parent = value % 7;
            let mut content = Content::Directory(Vec::new());
            if !is_dir {
                let mut blocks = BlockList::Empty;
                (0..choice % 4).for_each(|index| blocks.push(block(value + index)));
                content = Content::File {
                    block_size: value % 3,
                    replication: 2,
                    is_open: choice % 2 == 0,
                    blocks: blocks.as_slice().to_vec(),
                };
                inode.body = Body::File(FileBody {
                    block_size: value % 3,
                    replication: 2,
                    is_open: choice % 2 == 0,
                    blocks,
                });
            }
            let expected = Model {
                name: name.clone(),
                parent: inode.parent,
                times: (value, 0),
                permission: 0o755,
                owner: inode.owner,
                content,
            };
            page.insert(slot, inode, &name);
            model.insert(slot, expected);
            continue;
        };
        let mut inode = page.get_mut(slot).expect("the inode exists in the model");
        match (choice, &mut modeled.content) {
            (0, _) => {
                assert!(page.remove(slot) && !page.remove(slot));
                model.remove(&slot);
            }
            (1 | 2, _) => {
                page.rename(slot, &name);
                modeled.name = name;
            }
            (3, _) => {
                inode.set_parent(value % 7);
                modeled.parent = value % 7;
            }
            (4, _) => {
                inode.set_modified_ms(value);
                inode.set_accessed_ms(round);
                modeled.times = (value, round);
            }
            (5, _) => {
                inode.set_permission(value as u16);
                modeled.permission = value as u16 & 0o1777;
            }
            (6, _) => {
                inode.set_owner(value as u32);
                modeled.owner = value as u32;
            }
            (7..=10, Content::Directory(ids)) => {
                *ids = (0..value % 5).map(|index| value + index).collect();
                let entries = ids
                    .iter()
                    .map(|id| crate::inode::children::entry(*id, b"x"));
                let children = (!ids.is_empty()).then(|| Children::from_sorted(entries.collect()));
                inode.set_children(children);
                assert_eq!(
                    page.get_mut(slot)
                        .and_then(InodeMut::children)
                        .map(|it| it.len()),
                    (!ids.is_empty()).then_some(ids.len())
                );
            }
            (_, Content::Directory(_)) => assert!(inode.file().is_none()),
            (
                choice,
                Content::File {
                    replication,
                    is_open,
                    blocks,
                    ..
                },
            ) => {
                let mut file = inode.file().expect("the inode is a file in the model");
                match choice {
                    7..=10 => {
                        file.push_block(block(value));
                        blocks.push(block(value));
                    }
                    11 => assert_eq!(file.pop_block(), blocks.pop()),
                    12 if !blocks.is_empty() => {
                        file.set_last_block(block(value));
                        blocks.pop();
                        blocks.push(block(value));
                    }
                    13 => {
                        assert_eq!(file.take_blocks().as_slice(), &blocks[..]);
                        blocks.clear();
                    }
                    14 => {
                        file.set_open(!*is_open);
                        *is_open = !*is_open;
                    }
                    _ => {
                        file.set_replication(value as u16 % 5);
                        *replication = value as u16 % 5;
                    }
                }
                assert_eq!(file.read().blocks.len(), blocks.len());
            }
        }
        check(&page, &model);
        if round % 5_000 == 0 {
            views.push((page.clone(), model.clone()));
        }
    }
    for (page, model) in &views {
        check(page, model);
    }
    for slot in 0..64 {
        page.remove(slot);
    }
    check(&page, &BTreeMap::new());
}

#[test]
fn builder_and_insert_produce_the_same_page() {
    let (mut builder, mut inserted) = (PageBuilder::default(), InodePage::default());
    assert!(builder.take().is_none());
    for round in 0..2u32 {
        for slot in (round..64).step_by(3) {
            let mut blocks = BlockList::Empty;
            (0..u64::from(slot % 4)).for_each(|index| blocks.push(block(index)));
            let mut inode = file(blocks);
            inode.parent = InodeId::ROOT.0 + u64::from(slot) / 20;
            let name = alloc::format!("n{slot}");
            builder.push(slot, inode.clone(), name.as_bytes());
            if round == 0 {
                inserted.insert(slot, inode, &name);
            }
        }
        let built = builder.take().expect("inodes were pushed");
        assert_eq!(built.records.capacity(), built.records.len());
        if round == 0 {
            let all = |page: &InodePage| -> Vec<(u32, Model)> {
                page.iter()
                    .map(|(slot, inode, name)| (slot, to_model(inode, name)))
                    .collect()
            };
            assert_eq!(all(&built), all(&inserted));
        } else {
            assert!(built.raw(0).is_none() && built.raw(1).is_some());
        }
    }
}

#[test]
fn full_page_has_no_spare_capacity() {
    let mut page = InodePage::default();
    for slot in 0..64 {
        page.insert(slot, file(BlockList::One(block(1))), "part-00000001");
    }
    // Allow 32 bytes plus the name for each inode, and some space for shared attributes.
    assert!(
        page.heap_bytes() <= 64 * (32 + 13) + 256,
        "{}",
        page.heap_bytes()
    );
}

#[test]
fn mostly_empty_page_releases_memory() {
    let mut page = InodePage::default();
    for slot in 0..64 {
        page.insert(slot, file(BlockList::One(block(1))), "part-00000001");
    }
    (0..64)
        .filter(|slot| slot % 16 != 3)
        .for_each(|slot| assert!(page.remove(slot)));
    assert_eq!(page.inodes().count(), 4);
    assert!(page.iter().all(|(_, _, name)| name == "part-00000001"));
    // Allow four times the space the remaining inodes need, plus the page itself.
    assert!(
        page.heap_bytes() <= 4 * 4 * (32 + 13) + 256,
        "{}",
        page.heap_bytes()
    );
}

#[test]
fn page_holds_maximum_length_names() {
    let mut page = InodePage::default();
    let long_name = |slot: u32| alloc::format!("{slot:0255}");
    for slot in (0..64).rev() {
        page.insert(slot, file(BlockList::Empty), &long_name(slot));
    }
    page.rename(31, "");
    page.rename(31, &long_name(131));
    for slot in 0..64 {
        let name = long_name(if slot == 31 { 131 } else { slot });
        assert_eq!(page.name(slot), Some(name.as_bytes()));
    }
}

#[test]
fn block_lists_grow_and_shrink() {
    let mut page = InodePage::default();
    page.insert(9, file(BlockList::Empty), "a");
    let mut list = page
        .get_mut(9)
        .and_then(InodeMut::file)
        .expect("the inode is a file");
    for id in 0..4 {
        list.push_block(block(id));
        assert_eq!(list.read().blocks.last(), Some(block(id)));
    }
    assert_eq!(list.read().blocks.length(), 18);
    assert_eq!(list.read().blocks.penultimate(), Some(block(2)));
    list.set_last_block(block(9));
    for id in [9, 2, 1, 0] {
        assert_eq!(list.pop_block(), Some(block(id)));
    }
    assert_eq!(list.pop_block(), None);
    assert_eq!(list.read().blocks.len(), 0);
    assert!(page.overflow.is_empty());
}

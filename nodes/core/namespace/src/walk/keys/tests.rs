use super::*;
use crate::access::authorizer::Actor;
use crate::access::caller::Caller;
use crate::access::modes::Modes;
use crate::inode::{BlockList, Body, FileBody, Inode};
use alloc::collections::BTreeSet;
use hadal_proto::key::stored_name;
use hadal_types::InodeId;
use test_support::{Rng, effort};

/// Includes the neighbors of every character that sorts specially.
#[rustfmt::skip]
const ALPHABET: [char; 17] = [
    '\0', '+', '.', '0', '9', ':', ':', ';', 'a', '\u{7f}', '\u{80}', 'é', '\u{d7ff}', '\u{e000}',
    '\u{f039}', '\u{f03b}', char::MAX,
];

fn add(tree: &mut Tree, parent: InodeId, name: &str, is_dir: bool) -> InodeId {
    let id = InodeId(InodeId::ROOT.0 + tree.counts.files + tree.counts.directories);
    let file = FileBody {
        block_size: 1,
        replication: 1,
        is_open: false,
        blocks: BlockList::Empty,
    };
    let body = if is_dir {
        Body::Directory
    } else {
        Body::File(file)
    };
    tree.insert(parent, id, name, Inode::new(0o755, 0, 0, body), None);
    id
}

fn page(tree: &Tree, query: &KeyQuery, budget: &mut u64) -> KeyListing {
    let caller = Caller::user("ann", &[]);
    let actor = Actor {
        caller: &caller,
        address: None,
        operation: "ListKeys",
        trail: None,
    };
    let checker = Checker::new(tree, &Modes { enabled: true }, actor);
    let path = format!("/{}", stored_name(directory_of(&query.prefix)));
    let start = Resolved::unchecked(tree, &path).unwrap();
    list_keys(checker, &start, query, budget).unwrap()
}

fn text(rng: &mut Rng, alphabet: &[char], len: usize) -> String {
    (0..len).map(|_| *rng.one_of(alphabet)).collect()
}

/// Returns a tree and all of its keys.
fn random_tree(rng: &mut Rng, alphabet: &[char]) -> (Tree, Vec<String>) {
    let mut tree = Tree::with_root("hdfs", "supergroup", 0o755, 0);
    let (mut directories, mut keys) = (alloc::vec![(InodeId::ROOT, String::new())], Vec::new());
    for _ in 0..150 {
        let (len, is_dir) = (1 + rng.index(4), rng.chance(1, 4));
        let name = text(rng, alphabet, len);
        // Favor the first few directories, so that they grow large.
        let choices = directories.len().min(*rng.one_of(&[1, 3, usize::MAX]));
        let (parent, above) = rng.one_of(&directories[..choices]).clone();
        if tree.child_in(parent, &stored_name(&name), None).is_none() {
            let id = add(&mut tree, parent, &stored_name(&name), is_dir);
            let key = format!("{above}{name}{}", if is_dir { "/" } else { "" });
            directories.extend(is_dir.then(|| (id, key.clone())));
            keys.extend((!is_dir).then_some(key));
        }
    }
    for (id, key) in directories.into_iter().skip(1) {
        use DirectoryKind::{Implicit, Marker, Ordinary, Retained};
        let kind = *rng.one_of(&[Ordinary, Implicit, Marker, Retained]);
        let begun = tree.begin_hidden_change(id);
        tree.update_extras(id, |it| it.directory = kind);
        tree.charge_change(begun);
        if kind == Marker || kind != Retained && tree.expect_inode(id).child_count() == 0 {
            keys.push(key);
        }
    }
    (tree, keys)
}

/// S3's definition of a listing. The flag marks common prefixes.
fn model(keys: &[String], query: &KeyQuery) -> Vec<(String, bool)> {
    let KeyQuery {
        prefix, delimiter, ..
    } = query;
    let matching = keys
        .iter()
        .filter_map(|key| key.strip_prefix(prefix.as_str()));
    let entries = matching.map(|rest| match rest.split_once(delimiter.as_str()) {
        Some((head, _)) if !delimiter.is_empty() => (format!("{prefix}{head}{delimiter}"), true),
        _ => (format!("{prefix}{rest}"), false),
    });
    let sorted: BTreeSet<_> = entries.filter(|it| it.0 > query.start_after).collect();
    sorted.into_iter().collect()
}

fn compare_with_model() {
    for seed in 0..effort::count(24, 200) {
        let rng = &mut Rng::new(seed);
        let mut alphabet: Vec<_> = (0..2 + seed % 6).map(|_| *rng.one_of(&ALPHABET)).collect();
        let (tree, keys) = random_tree(rng, &alphabet);
        alphabet.extend(['/', '/', '\u{f03a}']);
        for _ in 0..50 {
            let [prefix, start_after] = [4, 9].map(|len_max| {
                let chars = rng.one_of(&keys).chars();
                chars.take(rng.index(len_max)).collect::<String>()
            });
            let [delimiter, suffix] =
                [rng.index(3), rng.index(3)].map(|it| text(rng, &alphabet, it));
            let mut query = KeyQuery {
                prefix,
                delimiter,
                start_after: start_after + &suffix,
                ..KeyQuery::default()
            };
            let mut listed = Vec::new();
            loop {
                query.limit = *rng.one_of(&[1, 5, 1_000]);
                let mut budget = *rng.one_of(&[0, 100, 10_000]);
                let KeyListing { entries, next } = page(&tree, &query, &mut budget);
                assert!(entries.len() <= query.limit as usize);
                listed.extend(entries.into_iter().map(|it| (it.key, it.status.is_none())));
                let Some(next) = next else { break };
                assert!(next > query.resume_at, "no progress: {query:?}");
                query.resume_at = next;
            }
            assert_eq!(
                listed,
                model(&keys, &query),
                "seed {seed} differs: {query:?}"
            );
        }
    }
}

#[test]
fn random_listings_equal_a_sorted_model() {
    compare_with_model();
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "differs")]
fn planted_omission_of_keys_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::SkipColonsInListings]);
    compare_with_model();
}

#[test]
fn page_costs_the_same_with_a_thousand_keys_and_a_million() {
    let mut tree = Tree::with_root("hdfs", "supergroup", 0o755, 0);
    let [small, large] = [0..1_000, 1_000..1_000_000].map(|numbers| {
        for number in numbers {
            add(&mut tree, InodeId::ROOT, &format!("é-{number:06}"), false);
        }
        let middle = format!("é-{:06}", tree.counts.files - 700);
        [("", "", 500), ("/", &*middle, 500), ("-", "", 1)].map(|(delimiter, after, count)| {
            let query = KeyQuery {
                delimiter: delimiter.into(),
                start_after: after.into(),
                limit: 500,
                ..KeyQuery::default()
            };
            let mut budget = u64::MAX;
            assert_eq!(page(&tree, &query, &mut budget).entries.len(), count);
            u64::MAX - budget
        })
    });
    assert_eq!(small, large);
}

#[test]
fn page_that_resumes_deep_in_a_tree_pays_for_its_long_keys() {
    let mut tree = Tree::with_root("hdfs", "supergroup", 0o755, 0);
    let (mut parent, name) = (InodeId::ROOT, "a".repeat(255));
    for _ in 0..100 {
        add(&mut tree, parent, "b", false);
        parent = add(&mut tree, parent, &name, true);
    }
    let query = KeyQuery {
        start_after: format!("{name}/").repeat(100),
        limit: 1_000,
        ..KeyQuery::default()
    };
    let entries = page(&tree, &query, &mut 1_000).entries;
    let bytes: usize = entries.iter().map(|it| it.key.len()).sum();
    assert!(
        bytes > 0 && bytes < 1_000 * BYTES_PER_VISIT + LOOKUP_LEN_MAX,
        "{bytes}"
    );
}

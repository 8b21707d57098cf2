//! An image of version 1. Disks have such bytes, so they never change, and every later version reads them. They were computed from the
//! description of the format, not with this code.

use crate::locations::{Chunks, load};
use crate::support::{World, config};
use bytes::Bytes;
use hadal_blocks::BlockConfig;
use hadal_namesystem::{ImageSource, Namesystem, Section};
use hadal_types::{BlockId, TxId};

/// `/a/f` with one block of 77 bytes, the open file `/g`, and a rolling upgrade.
const IMAGE: [(Section, &str); 8] = [
    (
        Section::Header,
        "01098580018180808004e90702020102010180d095ffbc310180d095ffbc3103000001fbcf95ffbc310881808080\
         04",
    ),
    (
        Section::Owners,
        "04686466730a737570657267726f757005616c696365057374616666",
    ),
    (
        Section::Inodes,
        "818001000000ed030080d095ffbc31ff9fabfef96201008180010161c00301fccf95ffbc31f79fabfef96201018280010166\
         a40301fdcf95ffbc31020380808040018180808004e9074d02038180010167800301ffcf95ffbc31000180804000",
    ),
    (Section::Directories, "8180010202068280010102"),
    (
        Section::OpenFiles,
        "858001ab0000000000000000000000000000000000",
    ),
    (
        Section::RetryCache,
        "ab000000000000000000000000000000040980d095ffbc3180d095ffbc3100",
    ),
    (
        Section::Storages,
        "0100000000000000000000000000000002000000000000000000000000000000",
    ),
    (Section::Locations, "8380010100"),
];

fn bytes_of(hex: &str) -> Bytes {
    let digit = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
    (0..hex.len()).step_by(2).map(digit).collect()
}

#[test]
fn an_image_of_version_1_is_read_and_written() {
    let chunks: Chunks = IMAGE
        .iter()
        .map(|(section, hex)| (*section, bytes_of(hex)))
        .collect();
    let loaded = load(&chunks).unwrap();
    let mut ns = Namesystem::load(config(), BlockConfig::default(), 1, loaded);
    assert_eq!(ns.blocks().unconfirmed(), 1);
    let written: Chunks = ImageSource::new(ns.view()).collect();
    assert_eq!(written, chunks[..written.len()]);
    assert_eq!(written.len(), 6, "all but the side sections");
    let upgrade = ns.upgrade_status().upgrade.expect("it is open");
    assert_eq!(
        (upgrade.txid, upgrade.last_block),
        (TxId(8), BlockId((1 << 30) + 1))
    );
    let mut world = {
        ns.start(hadal_types::Tick::from_ms(1));
        World::standby(ns)
    };
    world.activate(9);
    let file = world.stat("/a/f").expect("it is there");
    assert_eq!(
        (file.length, &*file.owner, file.permission),
        (77, "alice", 0o644)
    );
    assert_eq!(world.names("/"), ["a", "g"]);
}

use std::fs;

use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::*;
use crate::files::list;
use crate::storage::NameDirs;
use crate::testing::{samples, unpack};

fn plain() -> Image {
    Image::open(&samples().join("b-images/none")).unwrap()
}

/// Rebuilds the plain image, letting `change` modify the name and contents of each section.
fn rewrite(codec: Option<&str>, change: impl Fn(&mut String, &mut Vec<u8>)) -> Vec<u8> {
    let source = plain().source;
    let (mut summary, _) = read_summary(&source).unwrap();
    summary.codec = codec.map(|name| format!("org.apache.hadoop.io.compress.{name}"));
    let mut bytes = MAGIC.to_vec();
    for section in &mut summary.sections {
        let mut data = vec![0; section.length as usize];
        source.read_exact_at(&mut data, section.offset).unwrap();
        change(&mut section.name, &mut data);
        (section.offset, section.length) = (bytes.len() as u64, data.len() as u64);
        bytes.extend(data);
    }
    let summary = summary.encode_length_delimited_to_vec();
    bytes.extend(&summary);
    bytes.extend((summary.len() as u32).to_be_bytes());
    bytes
}

fn lz4_block(data: &[u8]) -> Vec<u8> {
    let mut block = (data.len() as u32).to_be_bytes().to_vec();
    for piece in data.chunks(300).map(lz4_flex::block::compress) {
        block.extend((piece.len() as u32).to_be_bytes());
        block.extend(piece);
    }
    block
}

fn images_in_every_codec() -> Vec<Vec<u8>> {
    let files = list(&samples().join("b-images"), "").unwrap();
    let mut images: Vec<_> = files
        .iter()
        .map(|(_, path)| fs::read(path).unwrap())
        .collect();
    images.push(rewrite(Some("Lz4Codec"), |_, data| {
        *data = data.chunks(1000).flat_map(lz4_block).collect();
    }));
    images.push(rewrite(Some("ZStandardCodec"), |_, data| {
        *data = data
            .chunks(1000)
            .flat_map(|chunk| compress_to_vec(chunk, CompressionLevel::Fastest))
            .collect();
    }));
    images
}

fn inodes(image: &Image) -> Vec<proto::Inode> {
    let mut cursor = image.inodes().unwrap();
    std::iter::from_fn(|| cursor.next_inode().unwrap().cloned()).collect()
}

#[test]
fn every_codec_yields_the_same_inodes() {
    let expected = inodes(&plain());
    for bytes in images_in_every_codec() {
        let image = Image::from_bytes(bytes).unwrap();
        image.check_encoding().unwrap();
        assert_eq!(inodes(&image), expected);
    }
}

#[test]
fn images_of_every_hadoop_version_are_read() {
    for name in ["a", "a-2.7.7", "a-2.10.2", "b", "legacy"] {
        let sample = unpack(name);
        let dirs = NameDirs::open(&[sample.path().join("nn")]).unwrap();
        dirs.check_no_upgrade().unwrap();
        let edits = dirs.edits_after_image().unwrap();
        assert_eq!((edits.last_change, edits.first_missing), (None, None));

        let image = Image::open(&dirs.images[0]).unwrap();
        assert!(image.has_md5() && image.unknown_sections().is_empty());
        image.verified(Image::check_encoding).unwrap();
        assert_eq!(image.name_system().unwrap().transaction_id, dirs.image_txid);
        let root = inodes(&image)
            .into_iter()
            .find(|inode| inode.id == ROOT_INODE_ID)
            .unwrap();
        let group = Permission::from(root.directory.unwrap().permission).group;
        assert_eq!(
            image.string_table().unwrap().group(group),
            Some("supergroup")
        );
    }
}

#[test]
fn messages_may_span_and_exceed_the_buffer() {
    let entries: Vec<_> = (0..400)
        .chain([100_000, 1])
        .map(|count| proto::DirEntry {
            parent: count,
            children: (0..count).collect(),
            ref_children: Vec::new(),
        })
        .collect();
    let bytes = rewrite(None, |name, data| {
        if name == "INODE_DIR" {
            *data = entries
                .iter()
                .flat_map(Message::encode_length_delimited_to_vec)
                .collect();
        }
    });
    let image = Image::from_bytes(bytes).unwrap();
    assert!(image.directories().unwrap().map(Result::unwrap).eq(entries));
}

#[test]
fn unknown_sections_and_codecs_are_reported() {
    let bytes = rewrite(None, |name, _| *name = name.replace("CACHE", "VENDOR"));
    assert_eq!(
        Image::from_bytes(bytes).unwrap().unknown_sections(),
        ["VENDOR_MANAGER"]
    );
    let result = Image::from_bytes(rewrite(Some("LzoCodec"), |_, _| {}));
    assert!(matches!(result, Err(Error::UnsupportedCodec { .. })));
}

#[test]
fn checksum_mismatch_is_reported_ahead_of_its_effects() {
    let sample = unpack("b");
    let path = sample.path().join("nn/current/fsimage_0000000000000000300");
    let mut bytes = fs::read(&path).unwrap();
    bytes[MAGIC.len()] ^= 1;
    fs::write(&path, bytes).unwrap();
    let result = Image::open(&path).unwrap().verified(Image::check_encoding);
    assert!(matches!(result, Err(Error::ChecksumMismatch { .. })));
}

#[test]
fn mutated_images_never_panic() {
    let read = |bytes| Image::from_bytes(bytes).and_then(|image| image.check_encoding());
    for original in images_in_every_codec() {
        for offset in (0..original.len()).step_by(37) {
            assert!(read(original[..offset].to_vec()).is_err());
            for byte in [0, 0xff, original[offset] ^ (1 << (offset % 8))] {
                let mut bytes = original.clone();
                bytes[offset] = byte;
                // Without the MD5 checksum, some mutations yield another valid image.
                assert!(!matches!(read(bytes), Err(Error::Io { .. })));
            }
        }
    }
}

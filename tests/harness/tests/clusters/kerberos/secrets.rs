//! Searches everything that operators read for credentials.

use super::target::Target;
use super::web;
use data_encoding::{BASE64_NOPAD, BASE64URL_NOPAD, HEXLOWER, HEXUPPER};
use hadal_proto::decode_versioned;
use hadal_proto::edit::{Edit, EditOp};
use hadal_types::FormatRange;
use harness::find_files;
use std::path::{Path, PathBuf};
use store_journal::SegmentView;

pub(super) fn assert_none_leaked(target: &Target) {
    let cluster = &target.cluster;
    target.cluster.save_namespace();
    cluster.hadal("dfsadmin -rollEdits").ok();
    // Any one JournalNode may lag behind, but not two.
    let mut segments = ["jn1", "jn2"]
        .map(|id| files(cluster.data(id), "edits_0"))
        .concat();
    // A JournalNode that is catching up also has temporary files, which are about to be renamed.
    segments.retain(|it| Path::new(it).extension().is_none());
    let mut secrets: Vec<_> = segments.iter().flat_map(|it| token_keys(it)).collect();
    assert!(!secrets.is_empty(), "no token key in {segments:?}");
    secrets.extend_from_slice(&target.secrets.lock().unwrap());
    let spellings: Vec<_> = secrets.iter().flat_map(|it| spellings(it)).collect();
    let check = |source: &str, text: String| {
        let leaked = spellings.iter().find(|it| text.contains(it.as_str()));
        assert_eq!(leaked, None, "{source} shows a secret");
    };

    for log in files(cluster.root().join("logs"), "") {
        check(
            &log,
            String::from_utf8_lossy(&std::fs::read(&log).unwrap()).into_owned(),
        );
    }
    let images = files(cluster.data(&target.active), "fsimage_");
    let image = images.iter().max().expect("an image was saved");
    check("oiv", cluster.run(&["oiv", "-i", image]).ok().stdout);
    for segment in &segments {
        for format in ["XML", "JSON"] {
            check(
                "oev",
                cluster
                    .run(&["oev", "-i", segment, "-p", format])
                    .ok()
                    .stdout,
            );
        }
    }
    for route in ["/api/overview", "/api/calls", "/jmx", "/metrics"] {
        let url = web::url(target, &target.active, route);
        check(route, web::curl(target, &url, &web::AS_ALICE).unwrap());
    }
}

fn files(dir: PathBuf, prefix: &str) -> Vec<String> {
    let found = find_files(&dir, prefix);
    assert!(dir.is_dir(), "{dir:?}");
    found.iter().map(|it| it.display().to_string()).collect()
}

/// Returns the keys from which the passwords of tokens are computed.
fn token_keys(segment: &str) -> Vec<Vec<u8>> {
    let records = SegmentView::new(std::fs::read(segment).unwrap().into()).unwrap();
    let keys = records.filter_map(|record| {
        let edit: Edit = decode_versioned(record.unwrap().payload, FormatRange::KNOWN).unwrap();
        match edit.op {
            EditOp::AddTokenKey { key } => Some(key.secret.0.to_vec()),
            _ => None,
        }
    });
    keys.collect()
}

/// Returns the ways in which a program might print `secret`.
fn spellings(secret: &[u8]) -> Vec<String> {
    let mut spellings = vec![
        String::from_utf8_lossy(secret).into_owned(),
        format!("{secret:?}"),
        format!("{secret:?}").replace(' ', ""),
        format!("{:?}", bytes::Bytes::copy_from_slice(secret)),
    ];
    spellings
        .extend([BASE64_NOPAD, BASE64URL_NOPAD, HEXLOWER, HEXUPPER].map(|it| it.encode(secret)));
    spellings
}

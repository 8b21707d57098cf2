//! Client calls, from decoding the request to encoding the reply.

use crate::image::{BLOCK_BYTES, FILES, FILES_PER_DIR, directory_name, file_name};
use crate::namenode::Namenode;
use crate::{measure, reports};
use hadal_proto::client::{Request, Response};
use hadal_types::{BlockId, mix};

const CALLS: usize = 1_000;

/// Scatters the calls over the namespace, so that they do not find their inodes in the cache.
fn file_of(call: usize) -> usize {
    mix(BlockId(call as u64)) as usize % FILES
}

fn directory(call: usize) -> String {
    format!("/{}", directory_name(file_of(call)))
}

fn path(call: usize) -> String {
    format!("{}/{}", directory(call), file_name(file_of(call)))
}

fn measure_calls(
    namenode: &mut Namenode,
    name: &str,
    requests: impl Iterator<Item = Request>,
    mut is_expected: impl FnMut(Response) -> bool,
) {
    let calls: Vec<_> = requests.map(|it| namenode.encode_call(it)).collect();
    measure(name, calls.len(), "call", || {
        for call in calls {
            let response = namenode.client_call(call);
            assert!(is_expected(response), "{name}: unexpected response");
        }
    });
}

pub(crate) fn read(namenode: &mut Namenode) {
    let requests = (0..CALLS).map(|call| Request::GetFileInfo { path: path(call) });
    measure_calls(namenode, "lookup", requests, |response| {
        matches!(response, Response::FileInfo { status: Some(_) })
    });

    let requests = (0..CALLS).map(|call| Request::GetBlockLocations {
        path: path(call),
        offset: 0,
        length: u64::MAX,
        reader_host: None,
        limit: u32::MAX,
        opens: true,
    });
    measure_calls(namenode, "open", requests, |response| match response {
        Response::Locations { locations } => locations.blocks[0].locations.len() == 3,
        _ => false,
    });

    let requests = (0..CALLS / 10).map(|call| Request::GetListing {
        path: directory(call),
        start_after: String::new(),
        limit: 0,
        locations: false,
    });
    measure_calls(namenode, "listing", requests, |response| match response {
        Response::Listing { listing: Some(it) } => it.count() == FILES_PER_DIR,
        _ => false,
    });
}

pub(crate) fn write(namenode: &mut Namenode) {
    let is_true = |response| matches!(response, Response::Flag { value: true });
    let new_file = |call| format!("{}/file-{call}", directory(call));

    let before = namenode.namesystem.committed().0;
    let requests = (0..CALLS).map(|call| Request::Mkdirs {
        path: format!("{}/new-{call}", directory(call)),
        permission: 0o755,
        create_parent: true,
        unmasked: None,
    });
    measure_calls(namenode, "mkdir", requests, is_true);
    assert_eq!(namenode.namesystem.committed().0, before + CALLS as u64);

    let requests = (0..CALLS).map(|call| Request::Create {
        path: new_file(call),
        permission: 0o644,
        overwrite: false,
        create_parent: true,
        replication: 3,
        block_size: BLOCK_BYTES,
        first_block: true,
        writer_host: None,
        must_exist: false,
        storage_policy: None,
        ec_policy: None,
        unmasked: None,
    });
    let (mut inodes, mut blocks) = (Vec::new(), Vec::new());
    measure_calls(namenode, "create", requests, |response| match response {
        Response::Created {
            status,
            block: Some(mut located),
        } => {
            located.block.length = BLOCK_BYTES;
            inodes.push(status.inode);
            blocks.push(located);
            true
        }
        _ => false,
    });

    reports::incremental(namenode, &blocks);

    let requests = (0..CALLS).map(|call| Request::Complete {
        path: new_file(call),
        inode: inodes[call],
        last: Some(blocks[call].block),
    });
    measure_calls(namenode, "complete", requests, is_true);
    reports::assert_replicated(namenode, FILES + CALLS);
}

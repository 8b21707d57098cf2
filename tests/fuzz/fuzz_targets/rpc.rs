//! Fuzzes client input on the Hadoop RPC port: the preamble, the frames and the requests inside
//! them.
#![no_main]

use bytes::BytesMut;
use hadal_hadoop::client::*;
use hadal_hadoop::hdfs::EcPolicyProto;
use hadal_hadoop::rpc::{Call, FRAME_LEN_MAX, Frame, frame_length, take_frame, take_preamble};
use libfuzzer_sys::fuzz_target;

/// Decoders for the requests that contain more than a path.
const REQUESTS: [fn(&Call); 15] = [
    decode::<AddBlockRequestProto>,
    decode::<AppendRequestProto>,
    decode::<CompleteRequestProto>,
    decode::<ConcatRequestProto>,
    decode::<CreateRequestProto>,
    decode::<EcTopologyRequestProto>,
    decode::<GetAdditionalDatanodeRequestProto>,
    decode::<GetBlockLocationsRequestProto>,
    decode::<GetListingRequestProto>,
    decode::<ReportBadBlocksRequestProto>,
    decode::<SetOwnerRequestProto>,
    decode::<SetTimesRequestProto>,
    decode::<UpdateBlockForPipelineRequestProto>,
    decode::<UpdatePipelineRequestProto>,
    decode_policies,
];

fn decode<M: prost::Message + Default>(call: &Call) {
    drop(call.request::<M>());
}

fn decode_policies(call: &Call) {
    let request: EcPoliciesProto = call.request().unwrap_or_default();
    for policy in request.ec_policies.iter().filter_map(EcPolicyProto::policy) {
        drop(EcPolicyProto::from(policy));
    }
}

/// Parses all complete frames and returns them with the number of leftover bytes.
fn frames(buffer: &mut BytesMut) -> (Vec<Frame>, usize) {
    let mut found = Vec::new();
    loop {
        match take_frame(buffer) {
            Ok(Some(frame)) => found.push(frame),
            Ok(None) => {
                let declared = frame_length(buffer).expect("take_frame already validated the length");
                assert!(declared.is_none_or(|length| length <= FRAME_LEN_MAX + 4));
                return (found, buffer.len());
            }
            Err(error) => {
                drop(error.final_response());
                return (found, usize::MAX);
            }
        }
    }
}

fuzz_target!(|bytes: &[u8]| {
    let mut buffer = BytesMut::from(bytes);
    match take_preamble(&mut buffer) {
        Ok(_) => {}
        Err(error) => drop(error.final_response()),
    }
    let mut unsplit = BytesMut::from(bytes);
    let (found, leftover) = frames(&mut unsplit);
    for frame in &found {
        if let Frame::Call(call) = frame {
            REQUESTS.iter().for_each(|request| request(call));
        }
    }
    // The result must not depend on how the input is split.
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let mut parts = BytesMut::from(first);
    let (mut reparsed, mut rest) = frames(&mut parts);
    if rest != usize::MAX {
        parts.extend_from_slice(second);
        let (later_frames, end) = frames(&mut parts);
        reparsed.extend(later_frames);
        rest = end;
    }
    assert_eq!(reparsed.len(), found.len());
    assert_eq!(rest, leftover);
});

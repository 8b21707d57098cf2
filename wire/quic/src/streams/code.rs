//! Error codes for resetting and stopping streams.
//!
//! A code is [`BASE`] plus the tag of a [`FaultClass`], so the reset alone tells the peer why its
//! stream was rejected.

use hadal_proto::{Fault, FaultClass};
use hadal_types::{FormatRange, FormatVersion};

/// The base value of all stream error codes. Its high byte is an ASCII `H`, which distinguishes
/// Hadal's codes from those of other programs.
pub const BASE: u64 = 0x4800;

/// The stream was aborted without a reason because one of its halves was dropped.
pub const DROPPED: u64 = BASE + 0xff;

/// The connection was closed gracefully.
pub const CLOSED: u64 = 0;

/// The connection was refused because the certificate has no role or does not belong to the
/// expected node.
pub const REFUSED: u64 = BASE + 0xfe;

/// The prefix of the close code that is used when the two sides have no version in common. The low
/// 32 bits hold the versions that the closing side supports.
const NO_COMMON_VERSION: u64 = 0x4856_0000_0000;

/// Returns the code for closing a connection when there is no common version.
pub(crate) fn from_formats(supported: FormatRange) -> u64 {
    NO_COMMON_VERSION | u64::from(supported.oldest.0) << 16 | u64::from(supported.newest.0)
}

/// Returns the versions that the peer supports, if it closed the connection for lack of a common
/// version.
pub(crate) fn formats(code: u64) -> Option<FormatRange> {
    let range = u32::try_from(code ^ NO_COMMON_VERSION).ok()?;
    Some(FormatRange {
        oldest: FormatVersion((range >> 16) as u16),
        newest: FormatVersion(range as u16),
    })
}

/// Returns the code for a fault class.
#[must_use]
pub fn of(class: FaultClass) -> u64 {
    BASE + u64::from(class.tag())
}

/// Returns the fault class that a code represents, if any.
#[must_use]
pub fn class(code: u64) -> Option<FaultClass> {
    let tag = u8::try_from(code.checked_sub(BASE)?).ok()?;
    let tag = bytes::Bytes::copy_from_slice(&[tag]);
    hadal_proto::decode(tag, FormatVersion::NEWEST).ok()
}

/// Converts a rejected stream's code to a fault, or returns `None` if the code does not represent
/// one.
#[must_use]
pub fn fault(code: u64, detail: &str) -> Option<Fault> {
    let class = class(code)?;
    let hint = match class {
        FaultClass::Forbidden => {
            "; admin commands need an admin certificate or a superuser's ticket"
        }
        _ => "",
    };
    Some(Fault::new(
        class,
        format!(
            "the peer rejected the stream ({}): {detail}{hint}",
            class.name()
        ),
    ))
}

/// Returns whether a dial failed because the listener answered that it has too many handshakes.
#[must_use]
pub fn is_at_capacity(error: &hadal_env::NetError) -> bool {
    // The error's kind is that of a timeout, because other callers treat the two alike.
    let refused = quinn::TransportErrorCode::CONNECTION_REFUSED;
    error.detail.contains(&refused.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_classes_round_trip_through_codes() {
        assert_eq!(
            class(of(FaultClass::BadRequest)),
            Some(FaultClass::BadRequest)
        );
        assert_eq!(
            class(of(FaultClass::Forbidden)),
            Some(FaultClass::Forbidden)
        );
        assert_eq!(class(DROPPED), None);
        assert_eq!(class(0), None);
        assert_eq!(class(u64::MAX), None);
    }
}

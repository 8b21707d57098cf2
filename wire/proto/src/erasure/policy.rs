//! Erasure coding policies, and how they divide a striped group into internal blocks.

use crate::codec::{DecodeError, Input, Output, Wire};
use crate::{wire_enum, wire_struct};
use alloc::string::String;
use core::fmt;
use hadal_types::GROUP_WIDTH_MAX;

/// HDFS's name for the erasure coding policy that means plain replication.
pub const REPLICATION_POLICY: &str = "replication";

wire_enum! {
    /// The algorithm that computes parity.
    #[derive(Copy)]
    pub enum Codec {
        /// Reed-Solomon with a Cauchy matrix, as in ISA-L.
        0 => Rs,
        /// The Reed-Solomon code that HDFS inherited from HDFS-RAID.
        1 => RsLegacy,
        /// A single parity block that is the XOR of the data blocks.
        2 => Xor,
    }
}

impl Codec {
    /// Every codec.
    pub const ALL: [Self; 3] = [Self::Rs, Self::RsLegacy, Self::Xor];

    /// Returns the name that HDFS uses in schemas.
    #[must_use]
    pub const fn hdfs_name(self) -> &'static str {
        match self {
            Self::Rs => "rs",
            Self::RsLegacy => "rs-legacy",
            Self::Xor => "xor",
        }
    }
}

/// A valid erasure coding policy. It is displayed as its name, such as `RS-6-3-1024k`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EcPolicy {
    id: u8,
    codec: Codec,
    data: u8,
    parity: u8,
    cell_size: u32,
}

impl EcPolicy {
    /// HDFS's built-in policies, in the order of their IDs. The first one is the default.
    pub const SYSTEM: [Self; 5] = [
        Self::system(1, Codec::Rs, 6, 3),
        Self::system(2, Codec::Rs, 3, 2),
        Self::system(3, Codec::RsLegacy, 6, 3),
        Self::system(4, Codec::Xor, 2, 1),
        Self::system(5, Codec::Rs, 10, 4),
    ];

    const fn system(id: u8, codec: Codec, data: u8, parity: u8) -> Self {
        Self {
            id,
            codec,
            data,
            parity,
            cell_size: 1 << 20,
        }
    }

    /// Returns `None` unless there are data and parity blocks, they fit in a group, the codec can
    /// compute that many parity blocks, and the cell size is a positive multiple of 1024 bytes.
    #[must_use]
    pub fn new(id: u8, codec: Codec, data: u8, parity: u8, cell_size: u32) -> Option<Self> {
        let is_valid = data.min(parity) > 0
            && data.saturating_add(parity) <= GROUP_WIDTH_MAX
            && (codec != Codec::Xor || parity == 1)
            && cell_size > 0
            && cell_size.is_multiple_of(1024);
        is_valid.then_some(Self {
            id,
            codec,
            data,
            parity,
            cell_size,
        })
    }

    /// The ID that Hadoop's protocols use. The IDs of user-defined policies start at 64.
    #[must_use]
    pub const fn id(self) -> u8 {
        self.id
    }

    /// The algorithm that computes the parity.
    #[must_use]
    pub const fn codec(self) -> Codec {
        self.codec
    }

    /// The number of data blocks in a full group (k). Their indices come first.
    #[must_use]
    pub const fn data(self) -> u8 {
        self.data
    }

    /// The number of parity blocks (m).
    #[must_use]
    pub const fn parity(self) -> u8 {
        self.parity
    }

    /// The number of members in a full group (k + m).
    #[must_use]
    pub const fn width(self) -> u8 {
        self.data + self.parity
    }

    /// The number of consecutive bytes of a striped file that go to the same data block.
    #[must_use]
    pub const fn cell_size(self) -> u64 {
        self.cell_size as u64
    }

    /// The number of data bytes in a stripe, which has one cell from each data block.
    #[must_use]
    pub const fn stripe_size(self) -> u64 {
        self.cell_size() * self.data as u64
    }

    /// Returns the length of an internal block in a striped group with `group_length` data bytes.
    #[must_use]
    pub fn internal_length(self, group_length: u64, index: u8) -> u64 {
        // Parity blocks are as long as the first data block.
        let index = if index < self.data { index } else { 0 };
        let rest =
            (group_length % self.stripe_size()).saturating_sub(u64::from(index) * self.cell_size());
        group_length / self.stripe_size() * self.cell_size() + rest.min(self.cell_size())
    }
}

impl fmt::Display for EcPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let codec = self.codec.hdfs_name().to_ascii_uppercase();
        write!(
            f,
            "{codec}-{}-{}-{}k",
            self.data,
            self.parity,
            self.cell_size / 1024
        )
    }
}

impl Wire for EcPolicy {
    const MIN_LEN: usize = 8;

    fn encode(&self, out: &mut Output<'_>) {
        self.codec.encode(out);
        [self.id, self.data, self.parity].encode(out);
        self.cell_size.encode(out);
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        let codec = Codec::decode(input)?;
        let [id, data, parity] = <[u8; 3]>::decode(input)?;
        let policy = Self::new(id, codec, data, parity, u32::decode(input)?);
        policy.ok_or(DecodeError::Invalid {
            what: "erasure coding policy",
        })
    }
}

wire_enum! {
    /// How new files under a directory are written.
    #[derive(Copy)]
    pub enum FileLayout {
        /// As replicated blocks, even if an ancestor has a policy.
        0 => Replicated,
        /// As striped groups.
        1 => Striped { policy: EcPolicy },
    }
}

/// Displays the name of the policy.
impl fmt::Display for FileLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replicated => f.write_str(REPLICATION_POLICY),
            Self::Striped { policy } => policy.fmt(f),
        }
    }
}

wire_enum! {
    /// Whether a policy can be chosen. Files and directories that already have it are unaffected.
    #[derive(Copy)]
    pub enum PolicyState {
        /// The policy must be enabled first.
        0 => Disabled,
        /// The policy can be chosen.
        1 => Enabled,
        /// The user-defined policy was removed. Its ID stays reserved.
        2 => Removed,
    }
}

wire_struct! {
    /// An entry in the namespace's list of policies.
    #[derive(Copy)]
    pub struct PolicyInfo {
        /// The schema and cell size.
        pub policy: EcPolicy,
        /// Whether the policy can be chosen.
        pub state: PolicyState,
    }
}

wire_struct! {
    /// A policy that an operator wants to add, before it has been validated.
    pub struct PolicySpec {
        /// See [`Codec::hdfs_name`].
        pub codec: String,
        /// The number of data blocks.
        pub data: u32,
        /// The number of parity blocks.
        pub parity: u32,
        /// The cell size, in bytes.
        pub cell_size: u32,
    }
}

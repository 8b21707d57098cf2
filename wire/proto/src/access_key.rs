//! Access keys, with which S3 clients sign their requests.

use crate::delegation::KeySecret;
use crate::wire_struct;
use alloc::format;
use alloc::string::String;
use core::fmt;

/// The maximum length of a key's comment, in bytes.
pub const COMMENT_LEN_MAX: usize = 128;
/// The placeholder user for the calls that a gateway makes without a key.
pub const GATEWAY_USER: &str = "hadal-gateway";

wire_struct! {
    /// The public name of an access key, displayed as 20 uppercase hexadecimal digits.
    #[derive(Copy, PartialOrd, Ord, Default)]
    pub struct AccessKeyId {
        /// Random, so that a gateway cannot guess the IDs that no client has sent to it.
        pub bytes: [u8; 10],
    }
}

impl AccessKeyId {
    /// Creates an ID from the low 80 bits of a number.
    #[must_use]
    pub fn from_bits(bits: u128) -> Self {
        let [_, _, _, _, _, _, bytes @ ..] = bits.to_be_bytes();
        Self { bytes }
    }

    /// Accepts only the displayed form, so that each ID has a single spelling.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let id = Self::from_bits(u128::from_str_radix(text, 16).ok()?);
        (format!("{id}") == text).then_some(id)
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes.iter().try_for_each(|it| write!(f, "{it:02X}"))
    }
}

wire_struct! {
    /// How a key's access is narrower than its holder's. The default restricts nothing.
    #[derive(Default)]
    pub struct KeyRestrictions {
        /// When the key stops working, in milliseconds since the Unix epoch.
        pub expires_ms: Option<u64>,
        /// Whether all mutations are denied.
        pub is_read_only: bool,
        /// The name of the only bucket that the key can reach.
        pub bucket: Option<String>,
    }
}

impl KeyRestrictions {
    /// Returns the time of expiry, if `wall_ms` has reached it.
    #[must_use]
    pub fn expired_at(&self, wall_ms: u64) -> Option<u64> {
        self.expires_ms.filter(|it| *it <= wall_ms)
    }
}

wire_struct! {
    /// Everything about an access key except its secret.
    pub struct AccessKeyInfo {
        /// Unique within a namespace.
        pub id: AccessKeyId,
        /// The short name of the user that the key authenticates.
        pub user: String,
        /// When the key was created, in milliseconds since the Unix epoch.
        pub created_ms: u64,
        /// What the key is for. May be empty, and has no control characters.
        pub comment: String,
        /// The NameNode enforces these, so it is safe that an older gateway does not receive them.
        @since(8, KeyRestrictions::default()) pub restrictions: KeyRestrictions,
    }
}

wire_struct! {
    /// An access key. `Debug` hides the secret.
    pub struct AccessKey {
        /// The part that listings show.
        pub info: AccessKeyInfo,
        /// Not hashed, because verifying a signature takes the secret itself.
        pub secret: KeySecret,
    }
}

impl AccessKey {
    /// Returns the secret as S3 clients use it: 64 lowercase hexadecimal digits.
    #[must_use]
    pub fn secret_text(&self) -> String {
        self.secret.0.map(|it| format!("{it:02x}")).concat()
    }
}

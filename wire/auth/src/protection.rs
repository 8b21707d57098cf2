//! Protection levels and ciphers. Both display as they are written in the configuration.

use std::fmt;

/// How messages are protected after a login (SASL's "quality of protection"), weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Protection {
    /// Messages are not protected.
    Authentication,
    /// Messages are signed.
    Integrity,
    /// Messages are signed and encrypted.
    Privacy,
}

impl Protection {
    pub(crate) const STRONGEST_FIRST: [Self; 3] =
        [Self::Privacy, Self::Integrity, Self::Authentication];
}

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Authentication => "authentication",
            Self::Integrity => "integrity",
            Self::Privacy => "privacy",
        })
    }
}

/// A cipher of DIGEST-MD5. Those with keys of 56 bits or fewer are not implemented.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum WeakCipher {
    /// Two-key Triple DES in CBC mode.
    TripleDes,
    /// RC4 with a 128-bit key.
    Rc4,
}

impl WeakCipher {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::TripleDes => "3des",
            Self::Rc4 => "rc4",
        }
    }
}

impl fmt::Display for WeakCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

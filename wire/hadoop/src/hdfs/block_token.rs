//! Block tokens in the form that SASL needs: a public identifier and a secret password.
//!
//! With security off, the identifier is empty and the password is the whole token. That form needs
//! no copy, and it keeps hdfs-native from starting a handshake.

use super::{HdfsFileStatusProto, LocatedBlockProto, LocatedBlocksProto, TokenProto};
use hadal_proto::client::BlockToken;
use hadal_proto::datanode::KeySecret;
use hadal_token::Credential;

/// The start of every identifier: a `BlockTokenIdentifier` in the Writable layout, with all nine
/// fields zero or empty. Hadal's signed bytes follow.
///
/// Java and hdfs-native decode the identifier, but only to look for a handshake secret, and they
/// ignore trailing bytes. Hadoop 2.10 cannot decode the newer protobuf layout. It also expects the
/// secret where Hadoop 3 has the storage types, and a zero means "none" to both.
const IDENTIFIER_PREFIX: &[u8] = &[0; 15];

/// Parses a block token's identifier. Returns `None` if it is not in Hadal's format.
#[must_use]
pub fn block_token_credential(identifier: &[u8]) -> Option<Credential> {
    let signed = identifier.strip_prefix(IDENTIFIER_PREFIX)?;
    Some(Credential::BlockToken(signed.to_vec()))
}

impl TokenProto {
    /// Extracts Hadal's block token from either form.
    #[must_use]
    pub fn block_token(&self) -> BlockToken {
        let bytes = match self.identifier.strip_prefix(IDENTIFIER_PREFIX) {
            Some(signed) => [signed, &self.password[..]].concat().into(),
            None => self.password.clone(),
        };
        BlockToken { bytes }
    }

    fn add_identifier(&mut self) {
        if let Some(length @ 1..) = self.password.len().checked_sub(size_of::<KeySecret>()) {
            let signed = self.password.split_to(length);
            self.identifier = [IDENTIFIER_PREFIX, &signed[..]].concat().into();
        }
    }
}

impl LocatedBlockProto {
    /// Moves each token's signed bytes into its identifier, leaving the HMAC as the password.
    pub fn add_identifiers(&mut self) {
        self.block_token.add_identifier();
        for token in &mut self.block_tokens {
            token.add_identifier();
        }
    }
}

/// A message that contains located blocks.
pub trait CarriesBlocks {
    /// Calls `change` on each block.
    fn for_each_block(&mut self, change: impl Fn(&mut LocatedBlockProto));
}

impl CarriesBlocks for LocatedBlockProto {
    fn for_each_block(&mut self, change: impl Fn(&mut Self)) {
        change(self);
    }
}

impl CarriesBlocks for LocatedBlocksProto {
    fn for_each_block(&mut self, change: impl Fn(&mut LocatedBlockProto)) {
        for block in self.blocks.iter_mut().chain(&mut self.last_block) {
            change(block);
        }
    }
}

impl CarriesBlocks for HdfsFileStatusProto {
    fn for_each_block(&mut self, change: impl Fn(&mut LocatedBlockProto)) {
        if let Some(locations) = &mut self.locations {
            locations.for_each_block(change);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifier_holds_everything_but_the_hmac() {
        let token = BlockToken {
            bytes: (0..70_u8).collect(),
        };
        let mut proto = TokenProto::from_block_token(&token);
        proto.add_identifier();
        assert_eq!(proto.password, token.bytes.slice(38..));
        assert_eq!(
            block_token_credential(&proto.identifier),
            Some(Credential::BlockToken((0..38).collect()))
        );
        assert_eq!(proto.block_token(), token);
    }
}

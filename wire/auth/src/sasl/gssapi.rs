//! The last step of the GSSAPI mechanism (RFC 4752), which chooses a protection level once the
//! ticket has been accepted. Both messages are signed. Each holds a bit mask of levels, followed by
//! the sender's buffer size in three big-endian bytes.

use super::layer::{BUFFER_DEFAULT, Layer, Mechanism};
use crate::error::AuthError;
use crate::protection::Protection;
use hadal_gssapi::Context;

/// A server that is waiting for the client's choice.
pub struct Negotiation {
    context: Context,
    offered: u8,
}

impl Negotiation {
    /// Returns the challenge that offers `protections`.
    ///
    /// # Errors
    /// Fails if the context cannot sign.
    pub fn offer(
        mut context: Context,
        protections: &[Protection],
    ) -> Result<(Self, Vec<u8>), AuthError> {
        let offered = protections.iter().fold(0, |mask, level| mask | bit(*level));
        let challenge = encode(&mut context, offered)?;
        Ok((Self { context, offered }, challenge))
    }

    /// Reads the client's choice. Returns `None` if the client wants authentication only.
    ///
    /// # Errors
    /// Fails if the response was tampered with, or chooses a level that was not offered.
    pub fn finish(mut self, response: &[u8]) -> Result<Option<Layer>, AuthError> {
        let (mask, buffer) = decode(&mut self.context, response)?;
        // The Go client echoes the whole mask, and then uses the strongest level.
        let chosen = Protection::STRONGEST_FIRST
            .into_iter()
            .find(|level| mask & bit(*level) != 0);
        let chosen = chosen.ok_or(AuthError::Malformed("no protection level was chosen"))?;
        layer(self.context, self.offered, chosen, buffer)
    }
}

/// Answers a server's offer as a client.
///
/// # Errors
/// Fails if the offer was tampered with, or does not include `protection`.
pub fn choose(
    mut context: Context,
    offer: &[u8],
    protection: Protection,
) -> Result<(Vec<u8>, Option<Layer>), AuthError> {
    let (offered, buffer) = decode(&mut context, offer)?;
    let response = encode(&mut context, bit(protection))?;
    Ok((response, layer(context, offered, protection, buffer)?))
}

fn bit(protection: Protection) -> u8 {
    match protection {
        Protection::Authentication => 1,
        Protection::Integrity => 2,
        Protection::Privacy => 4,
    }
}

fn encode(context: &mut Context, mask: u8) -> Result<Vec<u8>, AuthError> {
    let mut message = BUFFER_DEFAULT.to_be_bytes();
    message[0] = mask;
    Ok(context.wrap(false, &message)?.to_vec())
}

fn decode(context: &mut Context, message: &[u8]) -> Result<(u8, u32), AuthError> {
    match *context.unwrap(false, message)? {
        // An authorization ID may follow. It is ignored, because the ticket determines the user.
        [mask, high, middle, low, ..] => Ok((mask, u32::from_be_bytes([0, high, middle, low]))),
        _ => Err(AuthError::Malformed("the protection level is missing")),
    }
}

fn layer(
    context: Context,
    offered: u8,
    protection: Protection,
    peer_buffer: u32,
) -> Result<Option<Layer>, AuthError> {
    if offered & bit(protection) == 0 {
        return Err(AuthError::NotOffered(protection));
    }
    let layer = Layer {
        mechanism: Mechanism::Gssapi(context),
        protection,
        peer_buffer,
    };
    Ok((protection > Protection::Authentication).then_some(layer))
}

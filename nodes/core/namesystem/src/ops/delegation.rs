//! Issues, renews, cancels and checks delegation tokens. The rules and messages match Hadoop's
//! `AbstractDelegationTokenSecretManager`.

use super::invalid;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::{format, vec};
use chrono::DateTime;
use hadal_namespace::tree::tokens::StoredToken;
use hadal_proto::client::{Login, Response};
use hadal_proto::delegation::{
    DelegationToken, KeySecret, TOKEN_NAME_LEN_MAX, TokenHolder, TokenIdentifier, TokenKey,
};
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass, JavaException};
use hadal_types::HaState;

/// The key ID in a placeholder token. No key has it, so a placeholder matches no stored token.
const NO_KEY: u32 = 0;

/// Rejects a call from a client that logged in with a token that no longer exists.
pub(super) fn check_token_login(ns: Reader<'_>, context: Context<'_>) -> Result<(), Fault> {
    let Some(Login::Token { sequence }) = context.proxied_client().map(|it| it.login) else {
        return Ok(());
    };
    let user = &context.caller.user;
    match ns.tree().tokens().get(sequence) {
        Some(stored) if stored.holder.user == *user => Ok(()),
        _ => Err(unusable_token(
            ns,
            format!(
                "token {sequence} for {user} can't be found in cache: it was cancelled or has expired"
            ),
        )),
    }
}

pub(super) fn issue_token(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    owner: String,
    real_user: String,
    renewer: String,
) -> Result<Response, Fault> {
    if tx.config.kerberos {
        require_primary_credentials(context, "issued")?;
    } else if !tx.config.tokens.placeholders {
        return Ok(Response::DelegationToken { token: None });
    }
    let user = &context.caller.user;
    let service = context.proxied_client().and_then(|it| it.real_user.clone());
    // Other services, such as YARN, trust the names in an identifier.
    let names_principal = !owner.is_empty() || !real_user.is_empty();
    if names_principal && context.proxied.is_none() {
        return Err(denied(format!(
            "{user} cannot choose a token's owner or real user; leave both empty"
        )));
    }
    let owner = if owner.is_empty() {
        user.clone()
    } else {
        owner
    };
    let real_user = match &service {
        Some(service) if real_user.is_empty() => service.clone(),
        Some(_) => real_user,
        None => String::new(),
    };
    for (field, name) in [
        ("owner", &owner),
        ("real user", &real_user),
        ("renewer", &renewer),
    ] {
        if !TokenIdentifier::is_valid_name(name) {
            return Err(invalid(format!(
                "a token's {field} must have at most {TOKEN_NAME_LEN_MAX} bytes and no control characters"
            )));
        }
    }
    let (issued_ms, sequence) = (tx.wall_ms, tx.tree().tokens().next_sequence());
    let mut identifier = Box::new(TokenIdentifier {
        owner,
        renewer,
        real_user,
        issued_ms,
        max_ms: after(issued_ms, tx.config.tokens.max_lifetime_ms),
        sequence,
        key: NO_KEY,
    });
    if !tx.config.kerberos {
        // Anyone can claim any name, so store neither a token nor a key. Both would still be valid
        // after Kerberos is turned on.
        let token = Some(DelegationToken {
            identifier: identifier.to_hadoop().into(),
            password: KeySecret([0; 32]),
        });
        return Ok(Response::DelegationToken { token });
    }
    check_token_limits(tx.reader(), user)?;
    identifier.key = current_token_key(tx)?;
    let holder = TokenHolder {
        sequence,
        user: user.clone(),
        real_user: service,
        expires_ms: next_expiry(tx.reader(), issued_ms, &identifier),
    };
    tx.edit(context, EditOp::IssueToken { identifier, holder });
    issued_token(tx.reader(), context, sequence)
}

/// Builds the response to the call that issued a token, or to a retry of that call.
pub(super) fn issued_token(
    ns: Reader<'_>,
    context: Context<'_>,
    sequence: u32,
) -> Result<Response, Fault> {
    // Call IDs are not secret, so a task could otherwise obtain its user's other tokens by
    // posing as a retry.
    require_primary_credentials(context, "issued")?;
    let Some(stored) = ns.tree().tokens().get(sequence) else {
        return Err(invalid_token(format!(
            "token {sequence} was issued, but has since been cancelled or has expired"
        )));
    };
    let token = Some(ns.tree().tokens().with_password(stored));
    Ok(Response::DelegationToken { token })
}

fn check_token_limits(ns: Reader<'_>, user: &str) -> Result<(), Fault> {
    let (tokens, config) = (ns.tree().tokens(), &ns.config.tokens);
    for (subject, count, limit, setting) in [
        (
            user,
            tokens.count_of(user),
            config.max_per_user,
            "max_tokens_per_user",
        ),
        (
            "the namespace",
            tokens.count(),
            config.max_total,
            "max_tokens",
        ),
    ] {
        if count >= limit {
            let message = format!(
                "{subject} already has {count} delegation tokens; cancel unused ones or raise security.{setting}"
            );
            let fault = Fault::new(FaultClass::QuotaExceeded, message);
            return Err(fault.thrown_as(JavaException::Io));
        }
    }
    Ok(())
}

/// Returns the ID of the key for a new token, after replacing that key if it is too old. Keys
/// are generated on demand, so a cluster that never issues a token stores no secrets.
fn current_token_key(tx: &mut Transaction<'_>) -> Result<u32, Fault> {
    let interval_ms = tx.config.tokens.key_interval_ms;
    let id = match tx.tree().tokens().newest_key() {
        // A key from a NameNode whose clock was far ahead must not stay in use until that time.
        Some(key) if tx.wall_ms.abs_diff(key.created_ms) < interval_ms => return Ok(key.id),
        Some(key) => key.id.checked_add(1),
        None => Some(NO_KEY + 1),
    };
    let Some((id, secret)) = id.zip(tx.backlog.token_secret.take()) else {
        let message = "cannot generate a key for delegation tokens";
        return Err(Fault::new(FaultClass::Internal, message));
    };
    let key = TokenKey {
        id,
        created_ms: tx.wall_ms,
        secret,
    };
    tx.internal_edit(EditOp::AddTokenKey { key });
    Ok(id)
}

fn next_expiry(ns: Reader<'_>, wall_ms: u64, identifier: &TokenIdentifier) -> u64 {
    after(wall_ms, ns.config.tokens.renew_interval_ms).min(identifier.max_ms)
}

pub(super) fn renew_token(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    token: &DelegationToken,
) -> Result<Response, Fault> {
    require_kerberos(tx.reader())?;
    require_primary_credentials(context, "renewed")?;
    let (id, user) = (decode(&token.identifier)?, &context.caller.user);
    if id.max_ms < tx.wall_ms {
        return Err(invalid_token(format!(
            "{user} tried to renew an expired token ({id}) max expiration date: {} currentTime: {}",
            format_time(id.max_ms),
            format_time(tx.wall_ms)
        )));
    }
    if id.renewer.is_empty() {
        return Err(denied(format!(
            "{user} tried to renew a token ({id}) without a renewer"
        )));
    }
    if id.renewer != *user {
        return Err(denied(format!(
            "{user} tries to renew a token ({id}) with non-matching renewer {}",
            id.renewer
        )));
    }
    let Some(stored) = tx.tree().tokens().find(&id) else {
        return Err(invalid_token(format!(
            "Renewal request for unknown token ({id})"
        )));
    };
    if !tx.tree().tokens().has_password(stored, &token.password) {
        return Err(denied(format!(
            "{user} is trying to renew a token ({id}) with wrong password"
        )));
    }
    let (sequence, expires_ms) = (id.sequence, next_expiry(tx.reader(), tx.wall_ms, &id));
    let op = EditOp::RenewToken {
        sequence,
        expires_ms,
    };
    tx.edit(context, op);
    Ok(Response::TokenRenewed { expires_ms })
}

/// As in HDFS, the owner and the renewer do not need the password to cancel a token.
pub(super) fn cancel_token(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    identifier: &[u8],
) -> Result<Response, Fault> {
    let (id, user) = (decode(identifier)?, &context.caller.user);
    let Some(stored) = tx.tree().tokens().find(&id) else {
        return Err(invalid_token(format!("Token not found ({id})")));
    };
    if stored.holder.user != *user && id.renewer != *user {
        return Err(denied(format!(
            "{user} is not authorized to cancel the token ({id})"
        )));
    }
    let sequences = vec![id.sequence];
    tx.edit(context, EditOp::RemoveTokens { sequences });
    Ok(Response::Done)
}

pub(super) fn verify_token(
    ns: Reader<'_>,
    wall_ms: u64,
    token: &DelegationToken,
) -> Result<Response, Fault> {
    let stored = live_token(ns, wall_ms, &token.identifier)?;
    if !ns.tree().tokens().has_password(stored, &token.password) {
        return Err(invalid_token(format!(
            "token ({}) is invalid, password doesn't match",
            stored.identifier
        )));
    }
    let holder = stored.holder.clone();
    Ok(Response::TokenHolder { holder })
}

/// The driver must ensure that the response does not leave the NameNode's process.
pub(super) fn look_up_token(
    ns: Reader<'_>,
    wall_ms: u64,
    identifier: &[u8],
) -> Result<Response, Fault> {
    let stored = live_token(ns, wall_ms, identifier)?;
    Ok(Response::TokenSecret {
        holder: stored.holder.clone(),
        password: ns.tree().tokens().with_password(stored).password,
    })
}

fn live_token<'a>(
    ns: Reader<'a>,
    wall_ms: u64,
    identifier: &[u8],
) -> Result<&'a StoredToken, Fault> {
    require_kerberos(ns)?;
    let id = decode(identifier)?;
    match ns.tree().tokens().find(&id) {
        Some(stored) if wall_ms <= stored.holder.expires_ms => Ok(stored),
        Some(stored) => Err(unusable_token(
            ns,
            format!(
                "Token {} has expired, current time: {} expected renewal time: {} ({id})",
                id.real_user,
                format_time(wall_ms),
                format_time(stored.holder.expires_ms)
            ),
        )),
        None => Err(unusable_token(
            ns,
            format!(
                "Token for real user: {}, can't be found in cache ({id})",
                id.real_user
            ),
        )),
    }
}

/// Builds the fault for an unknown or expired token. Clients give up on `InvalidToken`, so only
/// the active NameNode reports it. Others may lack the edit that issued or renewed the token.
fn unusable_token(ns: Reader<'_>, message: String) -> Fault {
    match ns.role.ha {
        HaState::Active => invalid_token(message),
        _ => ns.redirect_to_active("it cannot confirm that the token is valid".into()),
    }
}

fn require_kerberos(ns: Reader<'_>) -> Result<(), Fault> {
    if ns.config.kerberos {
        return Ok(());
    }
    let message = "delegation tokens are not accepted, because security.kerberos is off";
    Err(invalid_token(message.into()))
}

/// Requires a certificate or a Kerberos ticket. If tokens could obtain or renew tokens, a stolen
/// one would never expire.
fn require_primary_credentials(context: Context<'_>, verb: &str) -> Result<(), Fault> {
    let login = context.proxied_client().map(|client| client.login);
    if context.proxied.is_none() || login == Some(Login::Kerberos) {
        return Ok(());
    }
    let message =
        format!("Delegation Token can be {verb} only with kerberos or web authentication");
    Err(denied(message).thrown_as(JavaException::Io))
}

fn decode(identifier: &[u8]) -> Result<TokenIdentifier, Fault> {
    TokenIdentifier::from_hadoop(identifier)
        .ok_or_else(|| invalid_token("Can't de-serialize tokenIdentifier".into()))
}

/// Adds a duration to a time, without exceeding Java's `long`.
fn after(wall_ms: u64, duration_ms: u64) -> u64 {
    wall_ms.saturating_add(duration_ms).min(i64::MAX as u64)
}

pub(super) fn format_time(wall_ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(wall_ms as i64).unwrap_or_default();
    format!("{}+0000", time.format("%Y-%m-%d %H:%M:%S,%3f"))
}

fn denied(message: String) -> Fault {
    Fault::new(FaultClass::AccessDenied, message)
}

fn invalid_token(message: String) -> Fault {
    denied(message).thrown_as(JavaException::InvalidToken)
}

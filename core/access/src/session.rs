//! The cookie of a login to the web console: `name.expiry.signature`, where `name` is the token's
//! name in hexadecimal.
//!
//! The signing key is the digest of the token that was used to log in. Every master can therefore
//! verify a cookie without a leader, and revoking the token ends its console sessions.

use dm_model::UnixMillis;

use crate::{
    digest::Digest,
    error::Denial,
    policy::{Identity, Policy},
};

/// How long a session lasts.
pub const LIFETIME_SECONDS: i64 = 12 * 60 * 60;

/// A token that logs in to the console as the admin token does, and is valid nowhere else. Links
/// end up in browser histories and process lists, so they must not be able to export passwords.
pub fn link_token(admin_token: &str) -> String {
    Digest::of(admin_token).sign("link", "")
}

/// Exchanges a token for a cookie value.
///
/// # Errors
/// The token is unknown, or is the cluster token or a proxy's.
pub fn begin(policy: &Policy<'_>, token: &str, now: UnixMillis) -> Result<String, Denial> {
    let name = match policy.identify(token) {
        Some(identity) if policy.refuse_proxy(&identity).is_err() => {
            return Err(Denial::Unauthenticated);
        }
        Some(Identity::Token(name)) => name,
        Some(Identity::AdminToken) => String::new(),
        // The token is a `link_token`.
        None if policy.admin_token().is_some_and(|key| key.has_signed("link", "", token)) => {
            String::new()
        }
        Some(_) | None => return Err(Denial::Unauthenticated),
    };

    let claim = format!("{}.{}", hex::encode(&name), now.0.saturating_add(LIFETIME_SECONDS * 1000));
    let (_, key) = holder(policy, name).ok_or(Denial::Unauthenticated)?;
    Ok(format!("{claim}.{}", key.sign("session", &claim)))
}

/// The holder of a cookie value.
///
/// # Errors
/// The cookie is expired or forged, or its token was revoked.
pub fn verify(policy: &Policy<'_>, cookie: &str, now: UnixMillis) -> Result<Identity, Denial> {
    let (identity, expiry) = signed_claim(policy, cookie).ok_or(Denial::Unauthenticated)?;
    if now < expiry { Ok(identity) } else { Err(Denial::Expired) }
}

fn signed_claim(policy: &Policy<'_>, cookie: &str) -> Option<(Identity, UnixMillis)> {
    let (claim, signature) = cookie.rsplit_once('.')?;
    let (name, expiry) = claim.split_once('.')?;
    let (identity, key) = holder(policy, String::from_utf8(hex::decode(name).ok()?).ok()?)?;
    key.has_signed("session", claim, signature)
        .then_some((identity, UnixMillis(expiry.parse().ok()?)))
}

/// The identity and the signing key for the token name in a cookie. The empty name, which no rule
/// can have, stands for the admin token.
fn holder(policy: &Policy<'_>, name: String) -> Option<(Identity, Digest)> {
    if name.is_empty() {
        return Some((Identity::AdminToken, policy.admin_token()?));
    }
    let key = policy.rules.grants().get(&name)?.token?;
    Some((Identity::Token(name), key))
}

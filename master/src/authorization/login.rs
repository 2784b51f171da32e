//! Logging in to the console and out of it. Neither needs a leader.
//!
//! A login exchanges an access token for a session, which is a signed cookie.

use axum::http::{HeaderMap, HeaderValue, header::COOKIE};
use dm_access::session;
use dm_runtime::clock;

use crate::{context::Context, error::Error};

/// Exchanges a token for the value of a `Set-Cookie` header.
///
/// # Errors
/// The token is unknown.
pub fn log_in(context: &Context, token: &str) -> Result<HeaderValue, Error> {
    let value = session::begin(
        &context.access.policy(&context.cluster.local()),
        token.trim(),
        clock::wall(),
    )
    .inspect_err(|_| context.metrics.access_denied())?;
    // The cookie outlives the session, so that the login page can say why it appears.
    Ok(set_cookie(context, &value, 2 * session::LIFETIME_SECONDS))
}

/// The value of a `Set-Cookie` header that removes the session from the browser.
pub fn log_out(context: &Context) -> HeaderValue {
    set_cookie(context, "", 0)
}

/// The console's banner, if other machines can reach this master and it is not fully protected.
pub fn warning(context: &Context) -> Option<&'static str> {
    if context.access.options.is_loopback {
        return None;
    }

    context.access.policy(&context.cluster.local()).warning()
}

/// The value of the session cookie. Other applications on the host may have set cookies that are
/// not ASCII.
pub(super) fn cookie(context: &Context, headers: &HeaderMap) -> Option<String> {
    let prefix = format!("{}=", cookie_name(context));
    let mut cookies =
        headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies.find_map(|cookie| {
        Some(str::from_utf8(cookie).ok()?.trim().strip_prefix(&prefix)?.to_owned())
    })
}

fn set_cookie(context: &Context, value: &str, max_age_seconds: i64) -> HeaderValue {
    let name = cookie_name(context);
    let secure = if context.is_encrypted { "; Secure" } else { "" };
    let text = format!(
        "{name}={value}; Path=/dashboard; Max-Age={max_age_seconds}; HttpOnly; \
         SameSite=Strict{secure}"
    );

    text.try_into().expect("invariant: name and value are printable ASCII")
}

/// Browsers share cookies between the ports of a host, so each cluster needs its own name.
fn cookie_name(context: &Context) -> String {
    let id = context.cluster.local().cluster_id().map(ToString::to_string).unwrap_or_default();
    format!(
        "dm_session_{}",
        id.chars().filter(char::is_ascii_alphanumeric).take(12).collect::<String>()
    )
}

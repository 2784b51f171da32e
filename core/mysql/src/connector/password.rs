//! Supplies the password of each login, from `password-env` or `password-file` if one is set
//! (ADR 64).
//!
//! The allow-list belongs to the process, like the environment and the file permissions that it
//! restricts. It is empty until [`allow`] is called, and nothing that arrives over the network can
//! extend it.

mod file;

use std::{env, io, time::Duration};

use dm_config::db::{AllowedPasswords, DbConfig, ExternalPassword, Password};
use dm_runtime::token::{ADMIN_TOKEN_ENV, CLUSTER_TOKEN_ENV};
use mysql_async::DriverError;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Error, error::password::PasswordError, error_number};

/// How long a denied password from a file is not sent again, because servers count failed logins.
const DENIAL_PAUSE: Duration = Duration::from_secs(15);

static ALLOWED: Mutex<AllowedPasswords> =
    Mutex::new(AllowedPasswords { env: Vec::new(), paths: Vec::new() });
/// Recently denied logins, each with the end of its pause.
static DENIED: Mutex<Vec<(DbConfig, Instant)>> = Mutex::new(Vec::new());

/// Lets all connections of this process use these variables and files, in addition to those allowed
/// before.
pub fn allow(passwords: &AllowedPasswords) {
    let mut allowed = ALLOWED.lock();
    allowed.env.extend_from_slice(&passwords.env);
    allowed.paths.extend_from_slice(&passwords.paths);
}

/// `config` with the password for one login.
pub(super) async fn current(config: &DbConfig) -> Result<DbConfig, PasswordError> {
    let Some(origin) = &config.external_password else { return Ok(config.clone()) };
    Ok(DbConfig { password: read(origin).await?, ..config.clone() })
}

/// Limits the retries with a denied password from a file, whose error is temporary.
pub(super) fn begin_pause(login: &DbConfig) {
    if let Some(ExternalPassword::File(_)) = login.external_password {
        DENIED.lock().push((login.clone(), Instant::now() + DENIAL_PAUSE));
    }
}

/// Fails for some time after [`begin_pause`].
pub(super) fn check_pause(login: &DbConfig) -> Result<(), PasswordError> {
    let Some(origin) = &login.external_password else { return Ok(()) };
    let mut denied = DENIED.lock();
    denied.retain(|(_, until)| Instant::now() < *until);

    if denied.iter().any(|(earlier, _)| earlier == login) {
        Err(denial(login, origin))
    } else {
        Ok(())
    }
}

/// Classifies the failure of a login.
pub(super) fn login_failed(login: &DbConfig, source: mysql_async::Error) -> Error {
    let host = login.host.clone();
    let port = login.port;
    if matches!(source, mysql_async::Error::Driver(DriverError::CleartextPluginDisabled)) {
        return PasswordError::Cleartext { host, port }.into();
    }

    if let Some(origin @ ExternalPassword::File(_)) = &login.external_password
        && error_number::number(&source) == Some(error_number::ACCESS_DENIED)
    {
        return denial(login, origin).into();
    }

    Error::Connect { host, port, source }
}

fn denial(login: &DbConfig, origin: &ExternalPassword) -> PasswordError {
    PasswordError::Denied {
        account: format!("{}@{}:{}", login.user, login.host, login.port),
        origin: origin.clone(),
    }
}

async fn read(origin: &ExternalPassword) -> Result<Password, PasswordError> {
    let allowed = ALLOWED.lock().clone();

    // The prefix `DM_*` must not expose the cluster's own tokens.
    if !allowed.contains(origin)
        || [ADMIN_TOKEN_ENV, CLUSTER_TOKEN_ENV].contains(&origin.setting().1)
    {
        return Err(PasswordError::NotAllowed { origin: origin.clone() });
    }

    let text = match origin.clone() {
        // `VarError` would print the value.
        ExternalPassword::Env(name) => {
            env::var(name).map_err(|_| io::Error::other("it is not set, or not UTF-8"))
        }
        ExternalPassword::File(path) => {
            let reading =
                tokio::task::spawn_blocking(move || file::read(path.as_ref(), &allowed.paths));
            reading.await.unwrap_or_else(|error| Err(error.into()))
        }
    };

    text.and_then(|text| parse(&text))
        .map_err(|source| PasswordError::Unreadable { origin: origin.clone(), source })
}

fn parse(text: &str) -> io::Result<Password> {
    match text.trim_end_matches(['\r', '\n']) {
        // `command > file` leaves the file empty while the command runs.
        "" => Err(io::Error::other("it is empty")),
        line if line.contains(['\n', '\0']) => {
            Err(io::Error::other("it is not a single line of text"))
        }
        line => Ok(Password(line.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line_and_keeps_its_spaces() {
        assert_eq!(parse(" a b \r\n").unwrap().0, " a b ");
        for text in ["", "\n", "a\nb", "a\0b"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}

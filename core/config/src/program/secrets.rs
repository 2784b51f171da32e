//! The keys with which dm-master and dm-worker obtain and protect the passwords of sources and
//! targets.

use serde::Deserialize;

use super::flags::overlay;
use crate::{Error, db::AllowedPasswords};

/// The keys as they are written in a file or as flags.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct RawSecrets {
    /// A file with the key for encrypted passwords: 64 hexadecimal digits, the same on all masters.
    /// Workers need a copy only in a cluster without TLS. Default: none.
    pub secret_key_path: Option<String>,
    /// The environment variables that `password-env` of a source or task may name. A final `*`
    /// matches any suffix. Default: none.
    pub allowed_password_env: Option<Vec<String>>,
    /// The directories and files that `password-file` of a source or task may name. Default: none.
    pub allowed_password_paths: Option<Vec<String>>,
    /// Admits every caller while no admin token and no access rule is set, as the original DM does,
    /// and permits connections to databases that offer no TLS. The variable `DM_TRUSTED_NETWORK`
    /// sets it too. Default: `false`.
    pub trusted_network: Option<bool>,
}

impl RawSecrets {
    pub(super) fn merge(&mut self, flags: Self) {
        overlay(&mut self.secret_key_path, flags.secret_key_path);
        overlay(&mut self.allowed_password_env, flags.allowed_password_env);
        overlay(&mut self.allowed_password_paths, flags.allowed_password_paths);
        overlay(&mut self.trusted_network, flags.trusted_network);
    }

    pub(super) fn allowed_passwords(&self) -> Result<AllowedPasswords, Error> {
        AllowedPasswords::parse(
            self.allowed_password_env.clone(),
            self.allowed_password_paths.clone(),
        )
    }
}

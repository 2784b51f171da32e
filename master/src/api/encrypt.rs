//! `encrypt`: encrypts a password for a configuration file.

use dm_config::secret;
use dm_proto::pb::{EncryptRequest, EncryptResponse};

use super::ApiError;
use crate::{context::Context, error::Error};

/// Any master can do it, because all have the same key.
pub(crate) fn encrypt(context: &Context, request: &EncryptRequest) -> Result<EncryptResponse, ApiError> {
    let key = context.secret_key.as_ref().ok_or(Error::NoSecretKey)?;
    let ciphertext = secret::encrypt(key, rand::random(), &request.plaintext);
    Ok(EncryptResponse { result: true, msg: String::new(), ciphertext })
}

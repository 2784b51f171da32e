//! The client of a request, as a follower reports it to the leader when it forwards the request.
//!
//! The report carries no role, because the leader applies its own rules, and no expiry, because
//! clocks may differ. It is signed with the key of the rules, or else with the digest of the admin
//! token. An open cluster has neither, and treats every client as an admin.

use serde::{Deserialize, Serialize};

use crate::{
    audit::Interface,
    error::Denial,
    policy::{Identity, Policy},
    role::Role,
};

/// Who sent a request, from where and how.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Client {
    pub identity: Identity,
    /// The IP address.
    pub address: String,
    pub interface: Interface,
}

impl Client {
    /// The header value `claim.signature`, where the claim is this client as hex-encoded JSON.
    pub fn sign(&self, policy: &Policy<'_>) -> String {
        let claim =
            hex::encode(serde_json::to_vec(self).expect("invariant: a client consists of strings"));
        let key = policy.rules.key.or(policy.admin_token()).unwrap_or_default();
        format!("{claim}.{}", key.sign("forward", &claim))
    }

    /// The client on whose behalf the master `self` has sent `header`. An open cluster has no key
    /// to verify the claim with, so the client's address then also names the sender.
    ///
    /// # Errors
    /// The sender is not a master, or the signature is wrong.
    pub fn on_behalf_of(&self, policy: &Policy<'_>, header: &str) -> Result<Self, Denial> {
        let (claim, signature) = header.split_once('.').ok_or(Denial::Forwarder)?;
        let key = policy.rules.key.or(policy.admin_token());
        let is_signed = key.is_none_or(|key| key.has_signed("forward", claim, signature));
        if !is_signed || !policy.allows(&self.identity, Role::Master) {
            return Err(Denial::Forwarder);
        }

        let client =
            hex::decode(claim).ok().and_then(|json| serde_json::from_slice::<Self>(&json).ok());
        let mut client = client.ok_or(Denial::Forwarder)?;
        if key.is_none() && client.address != self.address {
            // The unverified address is cut to 45 characters, the length of the longest IP address.
            client.address = format!("{:.45} via {}", client.address, self.address);
        }

        Ok(client)
    }
}

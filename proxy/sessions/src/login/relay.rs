//! Relays authentication between a client and a server. The client gets an OK only if the server
//! has sent one. The proxy takes part only in `caching_sha2_password`, whose full authentication
//! gives it the password.
//!
//! The proxy needs that password, or secret, to log the session in to the other server. So even if
//! the server accepts the fast path from its cache, the proxy asks the client for a full
//! authentication, unless the *keyring*, its collection of secrets, already has the right one.

use dm_proxy_protocol::handshake::{
    AuthReply, FAST_AUTH, FULL_AUTH, HandshakeResponse, KEY_REQUEST, MORE_DATA, Plugin, Proof,
    Secret, xor,
};

use crate::login::{
    Error, Identity, Peer, Result, challenge::Challenge, keys::Keys, packets::Packets,
};

/// Four times the limit of `caching_sha2_password`.
const MAX_PASSWORD_BYTES: usize = 1024;

pub(crate) struct Relay<'a> {
    pub(crate) keys: &'a Keys,
    pub(crate) client: Packets<'a>,
    pub(crate) server: Challenge<'a>,
    /// Already sent to the server.
    pub(crate) login: HandshakeResponse,
}

/// A client's answer in a full authentication.
enum Password {
    Revealed(Secret),
    /// Encrypted with the server's RSA key, which the client has in a file.
    Encrypted(Vec<u8>),
}

impl Relay<'_> {
    /// Returns who has logged in, and the status flags. The client has then received the OK or the
    /// error.
    pub(crate) async fn run(mut self) -> Result<(Identity, u16)> {
        let result = self.exchange().await;
        let result = self.client.report(result).await;
        self.server.finish().await;
        result.map(|(secret, status)| (Identity { login: self.login, secret }, status))
    }

    async fn exchange(&mut self) -> Result<(Option<Secret>, u16)> {
        let mut revealed = None;

        // The client waits to be told whether it gets a fast or a full authentication.
        let mut awaits_path = false;
        loop {
            let (reply, packet) = self.server.next().await?;
            match reply {
                AuthReply::Refused(refusal) => return Err(Error::Refused(refusal)),
                AuthReply::Switch { plugin, nonce } => {
                    (revealed, awaits_path) = (None, false);
                    self.login.proof = Proof { plugin, nonce, answer: Vec::new() };
                    self.forward(&packet).await?;
                }
                AuthReply::Data => self.forward(&packet).await?,
                AuthReply::FastAuth => awaits_path = true,
                AuthReply::FullAuth => match self.known() {
                    Some(secret) => {
                        awaits_path = true;
                        self.server.send_password(&secret).await?;
                    }
                    None => match self.ask_password().await? {
                        Password::Revealed(secret) => {
                            self.server.send_password(revealed.insert(secret)).await?
                        }
                        Password::Encrypted(packet) => self.server.send(&packet).await?,
                    },
                },
                AuthReply::Accepted { status } => {
                    if awaits_path {
                        revealed = self.choose_path().await?;
                    }
                    if let Some(secret) = &revealed {
                        self.keys.keyring().learn(&self.login.user, secret.clone());
                    }

                    let secret = revealed.or_else(|| self.known());
                    if secret.is_none() {
                        self.keys.keyring().note_unknown(&self.login.user, &self.login.proof);
                    }
                    self.client.write(&packet).await?;

                    return Ok((secret, status));
                }
            }
        }
    }

    /// The keyring's secret that matches the client's answer to the nonce.
    fn known(&self) -> Option<Secret> {
        self.keys.keyring().find(&self.login.user, &self.login.proof)
    }

    async fn forward(&mut self, challenge: &[u8]) -> Result<()> {
        self.login.proof.answer = self.client.ask(challenge).await?;
        check(&self.login.proof)?;
        if self.client.stream.is_tls() && !self.server.packets.stream.is_tls() {
            check_for_plaintext(&self.login.proof)?;
        }
        self.server.send(&self.login.proof.answer).await
    }

    /// The server has accepted the client without its password. Asks for it anyway, unless it is
    /// known, or such a client has *declined*: failed at this request in an earlier login.
    async fn choose_path(&mut self) -> Result<Option<Secret>> {
        if self.known().is_some() || self.keys.keyring().has_declined(&self.login) {
            self.client.write(FAST_AUTH).await?;
            return Ok(None);
        }

        let password =
            self.ask_password().await.inspect_err(|_| self.keys.keyring().decline(&self.login))?;

        Ok(match password {
            Password::Revealed(secret) => self.login.proof.is_of(&secret).then_some(secret),
            Password::Encrypted(_) => None,
        })
    }

    async fn ask_password(&mut self) -> Result<Password> {
        let mut answer = self.client.ask(FULL_AUTH).await?;
        if !self.client.stream.is_tls() {
            if answer != KEY_REQUEST {
                return Ok(Password::Encrypted(answer));
            }

            let pem = self.keys.public_pem().await?;
            let ciphertext = self.client.ask(&[&[MORE_DATA], pem.as_bytes()].concat()).await?;
            let _permit = self.keys.decryption_slot.acquire().await;

            // A pool opens its connections at once, and only the first needs to be decrypted.
            if let Some(secret) = self.known() {
                return Ok(Password::Revealed(secret));
            }

            answer = xor(&self.keys.decrypt(ciphertext).await?, &self.login.proof.nonce);
        }

        if answer.len() > MAX_PASSWORD_BYTES {
            return Err(Error::Protocol(Peer::Client));
        }

        answer.pop_if(|last| *last == 0);

        Ok(Password::Revealed(Secret::Password(answer)))
    }
}

/// A server counts an answer of the wrong length as an interrupted handshake of the proxy's host.
/// The test is `bad_clients_leave_no_interrupted_handshake_in_mariadb` in
/// `tests/cases/proxy_sessions/login/hostile.rs`.
pub(crate) fn check(proof: &Proof) -> Result<()> {
    if proof.is_well_formed() { Ok(()) } else { Err(Error::Protocol(Peer::Client)) }
}

/// An unknown plugin may send the password itself if it sees TLS. Its answer must not continue in
/// plaintext.
pub(crate) fn check_for_plaintext(proof: &Proof) -> Result<()> {
    if matches!(proof.plugin, Plugin::Other(_)) { Err(Error::NoTls) } else { Ok(()) }
}

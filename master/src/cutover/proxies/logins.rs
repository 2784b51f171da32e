//! Decides which `mysql_native_password` hashes a proxy gets.
//!
//! A proxy must repeat each client's login on the other side of a cutover. A login here is the
//! nonce and the client's answer from one handshake. With a hash and one login, a proxy can log in
//! as that account. It gets the hash only for a login that it shows, so it cannot obtain an account
//! that has never used it. Verifying a login also confirms a guessed password. So only the leader
//! begins this exchange, during a dry run, a mirror or a cutover, and each time it verifies one
//! login for each user name.
//!
//! A proxy runs on the application's hosts, which are the most exposed ones, so this module assumes
//! that its credential may be stolen. The alternatives would give a thief more:
//!
//! - If the proxy could ask for a hash at each login, the leader would verify passwords at any
//!   rate, without the server's lockouts, host restrictions and logs.
//! - If the leader sent all hashes of the application, a thief could attack accounts that never use
//!   the proxy, because these hashes have no salt.
//! - If the proxy had a database account with SELECT on `mysql.user`, it could read every hash.

use std::collections::BTreeMap;

use dm_proto::proxy::{LoginsRequest, NativeHash, NativeLogin, answer, question};
use dm_proxy_protocol::handshake::{Plugin, Proof};
use dm_state::record::Proxy;
use tracing::info;

use crate::leader_state::LeaderState;

/// The logins that `proxy` cannot repeat, or why it has not answered.
pub(in crate::cutover) async fn ask(
    leading: &LeaderState,
    proxy: &Proxy,
) -> Result<Vec<NativeLogin>, String> {
    match leading.proxies.ask(proxy, question::Body::Logins(LoginsRequest {})).await {
        answer::Body::Logins(shown) => Ok(shown.logins),
        answer::Body::Error(reason) => Err(reason),
        answer::Body::Census(_) | answer::Body::Workload(_) | answer::Body::Mirror(_) => {
            Err("it has sent no logins".to_owned())
        }
    }
}

/// The hashes that `proxy` gets for showing `logins`. Each one is logged.
pub(in crate::cutover) fn hand_out(
    proxy: &Proxy,
    hashes: &[(String, String)],
    logins: &[NativeLogin],
) -> Vec<NativeHash> {
    let hashes = proven(hashes, logins);
    for hash in &hashes {
        info!(
            proxy = proxy.name,
            addr = proxy.address,
            user = hash.user,
            "proxy receives an account's password hash"
        );
    }

    hashes
}

/// Those of `hashes`, which are pairs of user name and hash, from whose password one of `logins`
/// was computed.
fn proven(hashes: &[(String, String)], logins: &[NativeLogin]) -> Vec<NativeHash> {
    let by_user: BTreeMap<&[u8], &NativeLogin> =
        logins.iter().map(|login| (&login.user[..], login)).collect();
    let proof = |login: &NativeLogin| Proof {
        plugin: Plugin::Native,
        nonce: login.nonce.to_vec(),
        answer: login.answer.to_vec(),
    };

    hashes
        .iter()
        .filter(|(user, hash)| {
            by_user.get(user.as_bytes()).is_some_and(|login| proof(login).is_of_native_hash(hash))
        })
        .map(|(user, hash)| NativeHash { user: user.clone(), hash: hash.clone() })
        .collect()
}

#[cfg(test)]
mod tests {
    use dm_proxy_protocol::handshake::Secret;

    use super::*;

    /// `PASSWORD('secret')`.
    const HASH: &str = "*14E65567ABDB5135D0CFD9A70B3032C179A49EE7";

    fn login(user: &str, password: &str) -> NativeLogin {
        let answer = Secret::Password(password.into()).answer(&Plugin::Native, &[7; 20]).unwrap();
        NativeLogin {
            user: user.to_owned().into(),
            nonce: vec![7; 20].into(),
            answer: answer.into(),
        }
    }

    #[test]
    fn a_hash_needs_a_login_of_its_user_and_each_user_has_one_attempt() {
        let hashes = ["app", "report"].map(|user| (user.to_owned(), HASH.to_owned()));
        let users = |logins: &[NativeLogin]| {
            proven(&hashes, logins).into_iter().map(|hash| hash.user).collect::<Vec<_>>()
        };

        assert_eq!(users(&[login("app", "secret"), login("root", "secret")]), ["app"]);
        assert!(users(&[login("app", "wrong"), login("report", "")]).is_empty());
        assert!(
            users(&[login("app", "first"), login("app", "secret"), login("app", "last")])
                .is_empty()
        );
    }
}

//! The proxy's logins on real servers. A session is moved directly after its login.

pub(crate) mod front;
mod hostile;

use anyhow::Result;
use dm_proxy_sessions::login::{Error, ServerTls};
use dm_tests::server::{Server, ServerOptions, Version};
use front::{Certificates, Front, plain, tls};
use mysql_async::{ChangeUserOpts, Conn, OptsBuilder, prelude::Queryable};

const ER_ACCESS_DENIED: u16 = 1045;
const SHA2: &str = "CREATE USER sha IDENTIFIED WITH caching_sha2_password BY 'secret'";
const NATIVE: &str = "CREATE USER native IDENTIFIED WITH mysql_native_password BY 'secret'";
/// `SELECT PASSWORD('secret')`.
const STORED: &str = "*14E65567ABDB5135D0CFD9A70B3032C179A49EE7";

/// The account, the server's port, and whether the server sees TLS.
async fn seen(conn: &mut Conn) -> Result<(String, u16, bool)> {
    let (user, port) =
        conn.query_first("SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', 1), @@port").await?.unwrap();
    let (_, cipher): (String, String) =
        conn.query_first("SHOW STATUS LIKE 'Ssl_cipher'").await?.unwrap();
    Ok((user, port, !cipher.is_empty()))
}

async fn change_user(conn: &mut Conn, user: &str, password: &str) -> Result<()> {
    let opts = ChangeUserOpts::new().with_user(Some(user.into())).with_pass(Some(password.into()));
    Ok(conn.change_user(opts).await?)
}

fn code<T>(result: Result<T>) -> Option<u16> {
    match result.err()?.downcast().ok()? {
        mysql_async::Error::Server(error) => Some(error.code),
        _ => None,
    }
}

fn of(user: &str, secret: &str) -> Vec<(String, String)> {
    vec![(user.into(), secret.into())]
}

/// After a move, the client's nonce is not the server's.
async fn changes_user(
    front: &Front,
    opts: OptsBuilder,
    target: &Server,
    users: &[&str],
) -> Result<()> {
    let mut conn = front.moved(opts, target).await?;
    for user in users {
        change_user(&mut conn, user, "secret").await?;
        assert_eq!(seen(&mut conn).await?.0, *user);
    }

    assert_eq!(code(change_user(&mut conn, users[0], "wrong").await), Some(ER_ACCESS_DENIED));
    assert!(conn.ping().await.is_err());
    Ok(())
}

async fn server_decides(certificates: &Certificates, server: &Server) -> Result<()> {
    let accounts = [
        "CREATE USER app IDENTIFIED BY 'secret'",
        "CREATE USER encrypted IDENTIFIED BY 'secret' REQUIRE SSL",
        "CREATE USER certified IDENTIFIED BY 'secret' REQUIRE X509",
    ];
    server.execute_as_root(&accounts).await?;

    let front = Front::new(server, ServerTls::Required(certificates.client()?))?;
    front.authenticator.set_passwords(of("app", "secret"));
    front.stay(tls("encrypted")).await?;

    let (_, identity) = front.stay(plain("app")).await?;
    for opts in [
        plain("encrypted"),
        tls("certified"),
        plain("app").pass(Some("wrong")),
        tls("app").pass(Some("")),
    ] {
        assert_eq!(code(front.stay(opts).await), Some(ER_ACCESS_DENIED));
    }

    assert_eq!(code(front.stay(plain("app").db_name(Some("mysql"))).await), Some(1044));
    Front::new(server, ServerTls::Always(certificates.client()?))?.stay(plain("encrypted")).await?;
    let distrustful = Front::new(server, ServerTls::Required(Certificates::new()?.client()?))?;
    assert!(
        distrustful
            .stay(tls("app"))
            .await
            .unwrap_err()
            .to_string()
            .contains("invalid peer certificate")
    );

    server.execute_as_root(&["ALTER USER app ACCOUNT LOCK"]).await?;
    assert!(front.refusal(&identity, server).await.is_locked());

    server.execute_as_root(&["ALTER USER app IDENTIFIED BY 'changed'"]).await?;
    assert!(!front.refusal(&identity, server).await.is_locked());

    server.execute_as_root(&["ALTER USER app ACCOUNT UNLOCK"]).await?;
    assert_eq!(code(front.stay(plain("app")).await), Some(ER_ACCESS_DENIED));
    front.moved(plain("root").pass(Some("")), server).await?;

    Ok(())
}

#[tokio::test]
async fn mariadb_decides_and_its_stored_hash_moves_a_session() -> Result<()> {
    let certificates = Certificates::new()?;
    let server = certificates.start(Version::MARIADB_10_11).await?;
    server_decides(&certificates, &server).await?;

    server.execute_as_root(&["CREATE USER native IDENTIFIED BY 'secret'"]).await?;
    let front = Front::new(&server, ServerTls::Preferred(certificates.client()?))?;
    let (_, identity) = front.stay(plain("native")).await?;
    assert!(matches!(front.refusal(&identity, &server).await, Error::PasswordUnknown));
    front.authenticator.add_native_hashes(of("native", STORED));
    front.authenticator.connect(&identity, &front.source).await?;

    let curve = [
        "INSTALL SONAME 'auth_ed25519'",
        "CREATE USER curve IDENTIFIED VIA ed25519 USING PASSWORD('secret')",
    ];
    server.execute_as_root(&curve).await?;
    front.authenticator.set_passwords(of("curve", "secret"));
    front.moved(plain("curve"), &server).await?;
    changes_user(&front, tls("native"), &server, &["encrypted", "native"]).await
}

#[tokio::test]
async fn mysql_decides_and_a_password_is_learned_with_any_cache() -> Result<()> {
    let certificates = Certificates::new()?;
    let server = certificates.start(Version::MYSQL_8_4).await?;
    server_decides(&certificates, &server).await?;
    server.execute_as_root(&[SHA2, NATIVE]).await?;
    let empty_cache = || server.execute_as_root(&["FLUSH PRIVILEGES"]);

    for (opts, is_tls) in [(plain("sha"), false), (tls("sha"), true)] {
        empty_cache().await?;

        // The first proxy finds the cache empty, and fills it for the second.
        for _ in 0..2 {
            let front = Front::new(&server, ServerTls::Preferred(certificates.client()?))?;
            let (_, identity) = front.stay(opts.clone()).await?;
            assert!(
                !format!("{identity:?}").contains("115, 101, 99"),
                "the password's bytes are printed"
            );

            empty_cache().await?;
            front.authenticator.connect(&identity, &front.source).await?;
            empty_cache().await?;
            let mut conn = front.moved(opts.clone(), &server).await?;
            assert_eq!(seen(&mut conn).await?, ("sha".into(), server.port(), is_tls));
        }

        let front = Front::new(&server, ServerTls::Off)?;
        front.authenticator.add_native_hashes(of("native", STORED));
        changes_user(&front, opts.user(Some("native")), &server, &["sha", "native", "sha"]).await?;
    }

    hostile::client_without_rsa_is_asked_once(&server).await
}

#[tokio::test]
async fn plugins_differ_between_mariadb_and_mysql() -> Result<()> {
    let certificates = Certificates::new()?;
    let mariadb = Server::start(Version::MARIADB_10_11, ServerOptions::default()).await?;
    let mysql = certificates.start(Version::MYSQL_8_4).await?;
    mariadb
        .execute_as_root(&["CREATE USER sha IDENTIFIED BY 'secret', native IDENTIFIED BY 'secret'"])
        .await?;
    mysql.execute_as_root(&[SHA2, NATIVE]).await?;

    let front = Front::new(&mariadb, ServerTls::Preferred(certificates.client()?))?;
    front.authenticator.add_native_hashes([of("sha", STORED), of("native", STORED)].concat());
    assert_eq!(
        seen(&mut front.moved(plain("native"), &mysql).await?).await?,
        ("native".into(), mysql.port(), false)
    );
    let (_, identity) = front.stay(plain("sha")).await?;
    assert!(matches!(front.refusal(&identity, &mysql).await, Error::PasswordUnknown));
    front.authenticator.set_passwords(of("sha", "secret"));
    front.authenticator.connect(&identity, &front.side(&mysql)).await?;
    changes_user(&front, plain("sha"), &mysql, &["native", "sha"]).await?;

    let back = Front::new(&mysql, ServerTls::Preferred(certificates.client()?))?;
    changes_user(&back, tls("sha"), &mariadb, &["native", "sha"]).await?;
    let strict = Front::new(&mysql, ServerTls::Required(certificates.client()?))?;
    assert!(matches!(
        strict.refusal(&strict.stay(tls("sha")).await?.1, &mariadb).await,
        Error::NoTls
    ));
    Ok(())
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn both_plugins_move_from_mysql_into_tidb_and_back() -> Result<()> {
    let certificates = Certificates::new()?;
    let mysql = certificates.start(Version::MYSQL_8_4).await?;
    let tidb = certificates.start(Version::TIDB).await?;
    mysql.execute_as_root(&[SHA2, NATIVE]).await?;
    tidb.execute_as_root(&[SHA2, NATIVE]).await?;

    for (from, to) in [(&mysql, &tidb), (&tidb, &mysql)] {
        let front = Front::new(from, ServerTls::Required(certificates.client()?))?;
        front.authenticator.add_native_hashes(of("native", STORED));
        assert_eq!(
            seen(&mut front.moved(plain("native"), to).await?).await?,
            ("native".into(), to.port(), false)
        );
        assert_eq!(
            seen(&mut front.moved(tls("sha"), to).await?).await?,
            ("sha".into(), to.port(), true)
        );

        // TiDB 8.5 denies a change to a caching_sha2_password account, also without a proxy.
        changes_user(&front, tls("sha"), to, &["native"]).await?;
    }

    let front = Front::new(&mysql, ServerTls::Off)?;
    assert!(matches!(
        front.refusal(&front.stay(plain("sha")).await?.1, &tidb).await,
        Error::NoRsaKey
    ));

    server_decides(&certificates, &tidb).await
}

//! Clients and servers that leave, stay silent, or send nonsense during a login.

use anyhow::Result;
use dm_proxy_protocol::handshake::{
    CapabilityFlags, ExtendedFlags, FAST_AUTH, FULL_AUTH, Greeting, HandshakeResponse, Plugin,
    Secret,
};
use dm_proxy_sessions::login::{Error, Identity, ServerTls};
use dm_tests::server::{Server, Version};
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use super::front::{Certificates, Front, plain, tls};

fn frame(sequence: u8, payload: &[u8]) -> Vec<u8> {
    [&payload.len().to_le_bytes()[..3], &[sequence], payload].concat()
}

async fn read(socket: &mut TcpStream) -> Result<Vec<u8>> {
    let mut payload = vec![0; socket.read_u32_le().await? as usize & 0xff_ffff];
    socket.read_exact(&mut payload).await?;
    Ok(payload)
}

/// A client that has read the greeting, its valid response, and the proxy's result.
async fn greeted(
    front: &Front,
    user: &str,
) -> Result<(TcpStream, HandshakeResponse, JoinHandle<Result<Identity, Error>>)> {
    let (port, login) = front.listen(None).await?;
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await?;
    let greeting = Greeting::decode(&read(&mut socket).await?).unwrap();
    let mut response = HandshakeResponse::placeholder(&greeting)
        .repeat(&greeting, &Secret::Password("secret".into()));
    response.user = user.into();

    Ok((socket, response, login))
}

/// The server's cache must contain the account `sha`.
pub(super) async fn client_without_rsa_is_asked_once(server: &Server) -> Result<()> {
    let front = Front::new(server, ServerTls::Off)?;
    for expected in [FULL_AUTH, FAST_AUTH] {
        let (mut socket, response, login) = greeted(&front, "sha").await?;
        socket.write_all(&frame(1, &response.encode())).await?;
        assert_eq!(read(&mut socket).await?, expected);
        socket.shutdown().await?;
        assert_eq!(login.await?.is_ok(), expected == FAST_AUTH);
    }

    Ok(())
}

#[tokio::test]
async fn bad_clients_leave_no_interrupted_handshake_in_mariadb() -> Result<()> {
    let certificates = Certificates::new()?;
    let server = certificates.start(Version::MARIADB_10_11).await?;
    let setup =
        ["CREATE USER app IDENTIFIED BY 'secret' REQUIRE SSL", "SET GLOBAL connect_timeout = 120"];
    server.execute_as_root(&setup).await?;

    let front = Front::new(&server, ServerTls::Preferred(certificates.client()?))?;
    let sql = "SELECT variable_value FROM information_schema.global_status \
               WHERE variable_name = 'ACCESS_DENIED_ERRORS'";
    let n_denied = server.number(sql).await?;
    let (_silent, _, timed_out) = greeted(&front, "app").await?;

    let clients: [fn(HandshakeResponse) -> Vec<u8>; 8] = [
        |_| Vec::new(),
        |_| b"GET / HTTP/1.0\r\n\r\n".to_vec(),
        |_| b"PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n".to_vec(),
        |valid| frame(1, &valid.encode()[..40]),
        // Two that claim TLS, and stay in plaintext.
        |valid| frame(1, &valid.encode()),
        |valid| [frame(1, &valid.encode_preamble()), frame(2, &valid.encode())].concat(),
        |mut short| {
            short.proof.answer.pop();
            frame(1, &short.encode())
        },
        |mut leaves_at_the_switch| {
            leaves_at_the_switch.proof.plugin = Plugin::Other("other".into());
            frame(1, &leaves_at_the_switch.encode())
        },
    ];

    for client in clients {
        let (mut socket, response, login) = greeted(&front, "app").await?;
        socket.write_all(&client(response)).await?;
        socket.shutdown().await?;
        assert!(login.await?.is_err());
    }

    front.stay(tls("app")).await?;
    assert!(timed_out.await?.unwrap_err().is_abandoned());
    assert_eq!(server.number(sql).await? - n_denied, clients.len() as u64 + 1);

    Ok(())
}

#[tokio::test]
async fn bad_server_gives_the_client_an_error_and_gets_no_password() -> Result<()> {
    let version = "8.4.0".into();
    let capabilities = CapabilityFlags::all();
    let plugin = Plugin::CachingSha2;
    let greeting = Greeting {
        version,
        connection_id: 1,
        nonce: [7; 20],
        capabilities,
        extended: ExtendedFlags::empty(),
        collation: 45,
        status: 2,
        plugin,
    };

    let greeting = &greeting.encode()[..];
    let scripts: [(&[&[u8]], &str); 8] = [
        (&[], "connection to the server failed"),
        (&[b"\xff\x10\x04Too many connections"], "Too many connections"),
        (&[&greeting[..30]], "invalid packet"),
        (&[greeting, b"\0"], "invalid packet"),
        (&[greeting, b"\xfemysql_native_password\0short"], "invalid packet"),
        (
            &[
                greeting,
                FULL_AUTH,
                b"\x01-----BEGIN PUBLIC KEY-----\nMA==\n-----END PUBLIC KEY-----\n",
            ],
            "invalid packet",
        ),
        (&[&[greeting][..], &[FAST_AUTH; 100]].concat(), "invalid packet"),
        (&[greeting, b"\xfemysql_clear_password\0"], "does not offer TLS"),
    ];

    for (script, expected) in scripts {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let front = Front::at(listener.local_addr()?.port(), ServerTls::Off)?;
        let server = async {
            let (mut socket, _) = listener.accept().await?;
            let mut received = Vec::new();
            socket
                .write_all(&script.iter().flat_map(|packet| frame(0, packet)).collect::<Vec<_>>())
                .await?;
            socket.shutdown().await?;

            let _may_be_reset = socket.read_to_end(&mut received).await;
            io::Result::Ok(received)
        };

        let (result, received) =
            tokio::join!(front.stay(tls("app").enable_cleartext_plugin(true)), server);
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{script:?}: {error}");
        assert!(!String::from_utf8_lossy(&received?).contains("secret"));
    }

    let unreachable =
        Front::at(1, ServerTls::Off)?.stay(plain("app")).await.unwrap_err().to_string();
    assert!(unreachable.contains("dm-proxy: the connection to the server failed"), "{unreachable}");

    Ok(())
}

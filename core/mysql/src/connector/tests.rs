//! Servers that answer a login with arbitrary bytes.

use std::time::Duration;

use dm_config::db::{DbConfig, Password};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::{Connector, Purpose};

fn packet(number: u8, bytes: &[u8]) -> Vec<u8> {
    let [low, middle, high, ..] = (bytes.len() as u32).to_le_bytes();
    [&[low, middle, high, number], bytes].concat()
}

/// The greeting of MySQL 8 without TLS.
fn greeting() -> Vec<u8> {
    let capabilities: u32 = 0xdfff_f7ff;
    let [a, b, c, d] = capabilities.to_le_bytes();

    [
        b"\x0a8.0.36\0\x01\0\0\0abcdefgh\0".as_slice(),
        &[a, b, 45, 2, 0, c, d, 21],
        &[0; 10],
        b"ijklmnopqrst\0caching_sha2_password\0",
    ]
    .concat()
}

/// Sends the greeting, then one of the answers after each packet of the client.
async fn server(greeting: Vec<u8>, answers: Vec<Vec<u8>>) -> DbConfig {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _gone = stream.write_all(&packet(0, &greeting)).await;
            for answer in &answers {
                let mut head = [0; 4];
                if stream.read_exact(&mut head).await.is_err() {
                    break;
                }
                let mut body = vec![0; usize::from(head[0]) | usize::from(head[1]) << 8];
                let _gone = stream.read_exact(&mut body).await;
                let _gone = stream.write_all(&packet(head[3].wrapping_add(1), answer)).await;
            }
        }
    });

    DbConfig {
        host: "127.0.0.1".to_owned(),
        port,
        user: "dm".to_owned(),
        password: Password("s3cret".to_owned()),
        ..Default::default()
    }
}

fn switch(method: &str, data: &[u8]) -> Vec<u8> {
    [b"\xfe".as_slice(), method.as_bytes(), b"\0", data].concat()
}

#[tokio::test]
async fn no_answer_to_a_login_leads_to_a_panic() {
    let junk_key = b"\x01-----BEGIN PUBLIC KEY-----\nMAA=\n-----END PUBLIC KEY-----\n".to_vec();
    let methods = [
        "nobody_knows_it",
        "sha256_password",
        "caching_sha2_password",
        "client_ed25519",
        "parsec",
        "dialog",
        "mysql_old_password",
        "",
    ];

    let answers = [
        vec![],
        vec![1],
        vec![1, 4],
        vec![0xff],
        vec![0xfe],
        vec![0xfb, 1],
        junk_key.clone(),
        b"\x01\x02\x03".to_vec(),
    ];

    for method in methods {
        for nonce in [b"".as_slice(), b"short", &[7; 21], &[7; 32]] {
            for answer in &answers {
                let script =
                    vec![switch(method, nonce), answer.clone(), junk_key.clone(), answer.clone()];
                let config = server(greeting(), script).await;
                let connector = Connector::new(&config, Purpose::Check)
                    .with_connect_timeout(Duration::from_millis(300));

                // A panic in here fails the test.
                assert!(connector.connect().await.is_err(), "{method}");
                assert!(connector.replica(Duration::from_millis(300)).await.is_err(), "{method}");
            }
        }
    }
}

#[tokio::test]
async fn a_cut_greeting_is_an_error() {
    let whole = greeting();
    for n in 0..whole.len() {
        let config = server(whole[..n].to_vec(), vec![]).await;
        let connector = Connector::new(&config, Purpose::Check)
            .with_connect_timeout(Duration::from_millis(300));
        assert!(connector.connect().await.is_err(), "{n}");
        assert!(connector.replica(Duration::from_millis(300)).await.is_err(), "{n}");
    }
}

#[tokio::test]
async fn an_unknown_method_is_named() {
    let config = server(greeting(), vec![switch("nobody_knows_it", b"")]).await;
    let connector = Connector::new(&config, Purpose::Check);
    for error in
        [connector.connect().await.err(), connector.replica(Duration::from_secs(5)).await.err()]
    {
        assert!(format!("{error:?}").contains("nobody_knows_it"), "{error:?}");
    }
}

#[tokio::test]
async fn a_nonce_that_ends_with_zero_is_signed_whole() {
    let mut nonce = [7; 32];
    nonce[31] = 0;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = DbConfig {
        port: listener.local_addr().unwrap().port(),
        ..server(greeting(), vec![]).await
    };

    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut answer = Vec::new();
        for request in [packet(0, &greeting()), packet(2, &switch("client_ed25519", &nonce))] {
            stream.write_all(&request).await.unwrap();
            answer = vec![0; (stream.read_u32_le().await.unwrap() & 0xff_ffff) as usize];
            stream.read_exact(&mut answer).await.unwrap();
        }

        answer
    };

    let connector = Connector::new(&config, Purpose::Check);
    let (signature, _closed) = tokio::join!(serve, connector.connect());
    assert_eq!(
        signature,
        *mysql_common::packets::AuthPlugin::Ed25519.gen_data(Some("s3cret"), &nonce).unwrap()
    );
}

#[tokio::test]
async fn a_version_that_is_null_is_an_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = DbConfig {
        port: listener.local_addr().unwrap().port(),
        ..server(greeting(), vec![]).await
    };

    tokio::spawn(async move {
        let column = b"\x03def\0\0\0\x01v\0\x0c\x2d\0\0\0\0\0\xfd\0\0\0\0\0";
        let nulls: [&[u8]; 5] = [&[2], column, column, &[0xfb, 0xfb], &[0xfe, 0, 0, 2, 0, 0, 0]];
        let nulls: Vec<u8> =
            (1..).zip(nulls).flat_map(|(number, bytes)| packet(number, bytes)).collect();
        while let Ok((mut stream, _)) = listener.accept().await {
            for answer in [&packet(0, &greeting()), &packet(2, &[0, 0, 0, 2, 0, 0, 0]), &nulls] {
                let _gone = stream.write_all(answer).await;
                let Ok(head) = stream.read_u32_le().await else { break };
                let _gone = stream.read_exact(&mut vec![0; (head & 0xff_ffff) as usize]).await;
            }
        }
    });

    let error = Connector::new(&config, Purpose::Check).connect().await.unwrap_err();
    assert!(format!("{error:?}").contains("unexpected NULL"), "{error:?}");
}

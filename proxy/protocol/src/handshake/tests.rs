//! The decoders under damaged input, and the rules of the keyring.

use proptest::{collection::vec, prelude::*, sample::Index};

use crate::handshake::{CapabilityFlags as Flags, *};

/// `SELECT PASSWORD('secret')`.
const STORED: &str = "*14E65567ABDB5135D0CFD9A70B3032C179A49EE7";

fn greeting() -> Greeting {
    greeting_of("8.4.0", Flags::all(), 0)
}

fn greeting_of(version: &str, capabilities: Flags, extended: u32) -> Greeting {
    let version = version.to_owned();
    let extended = ExtendedFlags::from_bits_truncate(extended);
    let plugin = Plugin::CachingSha2;
    let full = Greeting {
        version,
        connection_id: 9,
        nonce: [7; 20],
        capabilities,
        extended,
        collation: 255,
        status: 2,
        plugin,
    };

    Greeting::decode(&full.encode()).unwrap()
}

fn proof(plugin: Plugin, password: &str) -> Proof {
    let answer = Secret::Password(password.into()).answer(&plugin, &[7; 20]).unwrap();
    Proof { plugin, nonce: vec![7; 20], answer }
}

fn response() -> HandshakeResponse {
    let mut response = HandshakeResponse::placeholder(&greeting());
    response.capabilities = Flags::all();
    response.database = b"shop".to_vec();
    response.proof = proof(Plugin::Native, "secret");
    response
}

#[test]
fn client_cannot_claim_what_was_not_offered() {
    let negotiated =
        HandshakeResponse::decode(&response().encode(), &greeting()).unwrap().capabilities;
    let unsupported = Flags::CLIENT_COMPRESS | Flags::CLIENT_OPTIONAL_RESULTSET_METADATA;
    assert!(!negotiated.intersects(unsupported));

    let old = Greeting {
        capabilities: negotiated - Flags::CLIENT_DEPRECATE_EOF - Flags::CLIENT_SSL,
        ..greeting()
    };
    assert_eq!(old.lacks(negotiated), Flags::CLIENT_DEPRECATE_EOF);
}

#[test]
fn only_what_the_other_server_lacks_is_lost() {
    let of_mariadb = Flags::from_bits_truncate(0x81ff_f7fe);
    let old = greeting_of("10.11.19-MariaDB", of_mariadb, 0x1d);
    let new = greeting_of("11.8.9-MariaDB", of_mariadb, 0x3d);
    let mysql = greeting();
    let tidb = greeting_of("8.0.11-TiDB", Flags::from_bits_truncate(0x051b_a6af), 0);

    assert_eq!(Feature::lost(&old, &new), []);
    assert_eq!(Feature::lost(&new, &old), [Feature::BulkUnitResults]);
    assert_eq!(Feature::lost(&old, &mysql), [Feature::BulkExecution]);
    assert_eq!(Feature::lost(&mysql, &old), [Feature::QueryAttributes]);
    assert_eq!(Feature::lost(&mysql, &tidb), [Feature::QueryAttributes, Feature::SessionTracking]);
    assert_eq!(
        [Feature::emptied(&old, &new), Feature::emptied(&old, &tidb)],
        [None, Some(Feature::ExtendedMetadata)]
    );

    let mut client = response();
    (client.capabilities, client.extended) = (of_mariadb, ExtendedFlags::all());

    let mut offer = old;
    let session = HandshakeResponse::decode(&client.encode(), &offer).unwrap();
    assert_eq!(
        (session.extended.bits(), Feature::obstacle(&session, &mysql)),
        (0x0d, Some(Feature::BulkExecution))
    );

    Feature::BulkExecution.withhold(&mut offer);
    let session = HandshakeResponse::decode(&client.encode(), &offer).unwrap();
    assert_eq!((session.extended.bits(), Feature::obstacle(&session, &mysql)), (0x09, None));
}

#[test]
fn session_gets_only_the_secret_that_it_proved() {
    let mut keyring = Keyring::default();
    keyring.set_passwords(vec![("root".into(), "secret".into())]);
    keyring.add_native_hashes(vec![("root".into(), STORED.into())]);

    for plugin in [Plugin::Native, Plugin::CachingSha2, Plugin::Ed25519] {
        let find = |user: &[u8], password| keyring.find(user, &proof(plugin.clone(), password));
        assert_eq!(find(b"root", "secret"), Some(Secret::Password("secret".into())));
        assert_eq!(find(b"root", ""), Some(Secret::Password(Vec::new())));
        assert_eq!(find(b"root", "other"), None);
        assert_eq!(find(b"app", "secret"), None);
    }

    let unknown =
        Proof { plugin: Plugin::Other("dialog".into()), nonce: Vec::new(), answer: Vec::new() };
    assert_eq!(keyring.find(b"root", &unknown), None);
}

#[test]
fn stored_hash_and_one_answer_give_all_native_answers() {
    let mut keyring = Keyring::default();
    keyring
        .add_native_hashes(["$A$005$", "*", STORED].map(|hash| ("app".into(), hash.into())).into());

    let hash = keyring.find(b"app", &proof(Plugin::Native, "secret")).unwrap();
    let password = Secret::Password("secret".into());
    assert_eq!(hash.answer(&Plugin::Native, &[9; 20]), password.answer(&Plugin::Native, &[9; 20]));
    assert_eq!(hash.answer(&Plugin::CachingSha2, &[9; 20]), None);
    assert_eq!(format!("{hash:?} {password:?}"), "Secret { .. } Secret { .. }");
}

#[test]
fn the_newest_native_login_of_a_user_is_shown_until_its_hash_is_known() {
    let mut keyring = Keyring::default();
    for (plugin, password) in
        [(Plugin::Native, "old"), (Plugin::Native, "secret"), (Plugin::Ed25519, "secret")]
    {
        keyring.note_unknown(b"app", &proof(plugin, password));
    }

    assert_eq!(keyring.unknown_logins(), [(b"app".to_vec(), proof(Plugin::Native, "secret"))]);
    keyring.add_native_hashes(vec![("app".into(), STORED.into())]);
    keyring.add_native_hashes(Vec::new());
    assert!(keyring.unknown_logins().is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5000))]

    /// The peer must read from the proxy's packet what the proxy has read from the original.
    #[test]
    fn damaged_packet_is_refused_or_keeps_its_meaning(
        kind in any::<Index>(),
        edits in vec((any::<Index>(), prop_oneof![any::<u8>(), Just(0), 0xfb..=0xff_u8]), 0..5),
        cut in any::<Option<Index>>(),
        tail in vec(any::<u8>(), 0..40),
    ) {
        let greeting = greeting();
        let session = response();
        let mut packet = kind
            .get(&[
                greeting.encode(),
                session.encode(),
                session.encode_change_user(),
                b"\xfeclient_ed25519\0".to_vec(),
                b"\xff\x15\x04#28000denied".to_vec(),
                vec![0, 0, 0, 2, 0, 0, 0],
            ])
            .clone();

        for (at, byte) in edits {
            *at.get_mut(&mut packet) = byte;
        }

        packet.truncate(cut.map_or(usize::MAX, |cut| cut.index(packet.len())));
        packet.extend(tail);

        if let Some(read) = Greeting::decode(&packet) {
            session.repeat(&read, &Secret::FirstHash(vec![1; 20]));
            prop_assert_eq!(Greeting::decode(&read.encode()), Some(read));
        }

        if let Some(read) = HandshakeResponse::decode(&packet, &greeting) {
            let sent = HandshakeResponse::decode(&read.encode(), &greeting).unwrap();
            prop_assert_eq!(
                (sent.user, sent.database, sent.proof),
                (read.user, read.database, read.proof)
            );
        }

        if let Some(read) = session.decode_change_user(&packet) {
            prop_assert_eq!(session.decode_change_user(&read.encode_change_user()), Some(read));
        }

        if let Some(AuthReply::Refused(refusal)) = AuthReply::decode(&packet, &Plugin::CachingSha2)
        {
            prop_assert!(!refusal.message.contains(char::is_control));
        }
    }
}

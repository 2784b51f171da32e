//! Sessions whose capabilities change the packets, before and after a move.

use anyhow::{Result, ensure};
use dm_proxy_protocol::{Dialect, Programs, handshake::ExtendedFlags};

use super::client::{Client, DEPRECATE_EOF};
use super::stories::describe;

const SESSION_TRACK: u32 = 1 << 23;
const QUERY_ATTRIBUTES: u32 = 1 << 27;

pub(super) fn check_all(ports: [u16; 2]) -> Result<()> {
    let [from, to] = Client::connect(ports, "app", 0)?.dialects;
    if to != Dialect::TiDb {
        both_servers_report_a_change_of_database(ports)?;
    }

    if from == Dialect::MariaDb {
        extended_metadata_keeps_its_format(ports, 0)?;
        extended_metadata_keeps_its_format(ports, DEPRECATE_EOF)?;
    }

    match (from, to) {
        (Dialect::MariaDb, Dialect::MariaDb) => a_bulk_execution_keeps_its_types(ports),
        (Dialect::MySql, Dialect::MySql) => attributes_hide_neither_text_nor_types(ports),
        _ => Ok(()),
    }
}

fn moved(mut client: Client) -> Result<Client> {
    let pin = client.hold(&Programs::default())?;
    ensure!(pin.is_none(), "{pin:?}");
    client.switch()
}

fn both_servers_report_a_change_of_database(ports: [u16; 2]) -> Result<()> {
    let mut client = Client::connect(ports, "app", SESSION_TRACK | DEPRECATE_EOF)?;
    ensure!(client.run(b"\x03USE one")?[0].ends_with(b"\x03one"));
    ensure!(moved(client)?.run(b"\x03USE two")?[0].ends_with(b"\x03two"));
    Ok(())
}

/// What each column definition has between its six names and its fixed fields.
fn extended_metadata(packets: &[Vec<u8>]) -> Result<Vec<String>> {
    let of_definition = |definition: &Vec<u8>| {
        let rest = (0..6).fold(&definition[..], |rest, _| &rest[1 + usize::from(rest[0])..]);
        let (metadata, fixed) = rest[1..].split_at(rest[0].into());
        ensure!(fixed.len() >= 13 && fixed[0] == 0x0c, "{}", definition.escape_ascii());
        Ok(metadata.escape_ascii().to_string())
    };
    packets.iter().filter(|packet| packet.starts_with(b"\x03def")).map(of_definition).collect()
}

fn extended_metadata_keeps_its_format(ports: [u16; 2], capabilities: u32) -> Result<()> {
    let extended = ExtendedFlags::MARIADB_CLIENT_EXTENDED_METADATA;
    let mut client = Client::connect_extended(ports, "app", capabilities, extended)?;
    client.run(b"\x02one")?;
    client.run(b"\x03SET @a = 7")?;
    ensure!(extended_metadata(&client.run(b"\x03SELECT JSON_OBJECT()")?)? == ["\\x01\\x04json"]);

    let mut client = moved(client)?;
    let commands: [&[u8]; 4] = [
        b"\x03SELECT id, name FROM t",
        b"\x16SELECT id FROM t WHERE id <> ?",
        b"\x04t\0",
        b"\x03SELECT 1 a; SELECT 2 b",
    ];
    for command in commands {
        ensure!(
            extended_metadata(&client.run(command)?)? == ["", ""],
            "{}",
            command.escape_ascii()
        );
    }

    ensure!(
        extended_metadata(&client.run(b"\x17\x01\0\0\0\0\x01\0\0\0\0\x01\x01\0\x09")?)? == [""]
    );
    ensure!(describe(&client.run(b"\x03SELECT @a + 1 v")?).ends_with("v \\x018"));

    Ok(())
}

fn a_bulk_execution_keeps_its_types(ports: [u16; 2]) -> Result<()> {
    let mut client = Client::connect_extended(
        ports,
        "app",
        0,
        ExtendedFlags::MARIADB_CLIENT_STMT_BULK_OPERATIONS,
    )?;
    client.run(b"\x16INSERT INTO one.t VALUES (?, 'bulk')")?;

    // Two rows of one TINYINT, first with its type, and then without.
    client.run(b"\xfa\x01\0\0\0\x80\0\x01\0\0\x0b\0\x0c")?;
    let mut client = moved(client)?;
    client.run(b"\xfa\x01\0\0\0\0\0\0\x0d\0\x0e")?;

    let ids = describe(
        &client.run(b"\x03SELECT GROUP_CONCAT(id ORDER BY id) v FROM one.t WHERE name = 'bulk'")?,
    );
    client.run(b"\x03DELETE FROM one.t WHERE name = 'bulk'")?;
    ensure!(ids.ends_with("11,12,13,14"), "{ids}");

    Ok(())
}

fn attributes_hide_neither_text_nor_types(ports: [u16; 2]) -> Result<()> {
    let mut client = Client::connect(ports, "app", QUERY_ATTRIBUTES)?;

    // The attribute `a` is a quote, which must not be read as a part of the statement.
    client.run(b"\x03\x01\x01\0\x01\xfe\0\x01a\x01'SET @kept = 7")?;
    client.run(b"\x16SELECT CONCAT(? + 0, @kept) v")?;

    // The parameter 5 and an attribute, with their types. Then only the parameter 6.
    let before =
        describe(&client.run(b"\x17\x01\0\0\0\0\x01\0\0\0\x02\0\x01\x01\0\0\xfe\0\x01a\x05\x01z")?);
    let after = describe(&moved(client)?.run(b"\x17\x01\0\0\0\0\x01\0\0\0\x01\0\0\x06")?);
    ensure!(before.ends_with("57") && after.ends_with("67"), "{before}; {after}");

    Ok(())
}

//! Moves that a story cannot express: they need a second client, many commands, or an answer that
//! differs.

use anyhow::{Result, ensure};
use dm_proxy_protocol::{Dialect, Pin, Programs};

use super::client::Client;
use super::stories::describe;

pub(super) fn check_all(ports: [u16; 2]) -> Result<()> {
    rows_that_arrive_during_the_hold_are_visible(ports)?;
    released_locks_are_forgotten(ports)?;
    a_prepared_begin_leaves_mariadb(ports)?;
    what_is_lost_gives_an_error(ports)
}

/// Only the source has the `init_connect` that `programs` describes. The move back uses a
/// connection that was reset.
pub(super) fn state_of_the_login_returns(ports: [u16; 2], programs: &Programs) -> Result<()> {
    /// Node's mysql2 sets it by default.
    const IGNORE_SPACE: u32 = 1 << 8;

    let mut client = Client::connect(ports, "app", IGNORE_SPACE)?;
    for programs in [programs, &Programs::default()] {
        let pin = client.hold(programs)?;
        ensure!(pin.is_none(), "{pin:?}");

        client = client.switch()?;
        let state = query(
            &mut client,
            "SELECT CONCAT_WS(' ', @@time_zone, @tenant, COUNT (*)) s FROM one.t",
        )?;
        ensure!(state.ends_with("+05:00 7 1"), "{state}");
    }

    Ok(())
}

fn query(client: &mut Client, sql: &str) -> Result<String> {
    Ok(describe(&client.run(&[b"\x03", sql.as_bytes()].concat())?))
}

fn rows_that_arrive_during_the_hold_are_visible(ports: [u16; 2]) -> Result<()> {
    let mut replication = Client::connect([ports[1]; 2], "app", 0)?;
    for opening in ["SET autocommit = 0, @a = LAST_INSERT_ID(5)", "BEGIN; SELECT * FROM one.t"] {
        let mut client = Client::connect(ports, "app", 0)?;
        client.run(b"\x16SELECT * FROM one.t WHERE id = (SELECT MAX(n) FROM one.numbers)")?;
        query(&mut client, opening)?;
        ensure!(client.hold(&Programs::default())?.is_none());

        query(&mut replication, "INSERT INTO one.t VALUES (3, 'replicated')")?;
        let rows = query(&mut client.switch()?, "SELECT name FROM one.t")?;
        query(&mut replication, "DELETE FROM one.t WHERE id = 3")?;
        ensure!(rows.contains("replicated"), "after `{opening}`: {rows}");
    }

    Ok(())
}

fn released_locks_are_forgotten(ports: [u16; 2]) -> Result<()> {
    let mut client = Client::connect(ports, "app", 0)?;
    query(&mut client, "DO GET_LOCK('kept', 60)")?;

    // More names than a session keeps.
    for batch in 0..42 {
        let locks: String = (0..100)
            .map(|n| format!(", GET_LOCK('{batch}.{n}', 0), RELEASE_LOCK('{batch}.{n}')"))
            .collect();
        query(&mut client, &format!("DO 0{locks}"))?;
    }

    ensure!(client.hold(&Programs::default())? == Some(Pin::UserLock));
    query(&mut client, "DO RELEASE_LOCK('kept')")?;
    ensure!(client.hold(&Programs::default())?.is_none());

    Ok(())
}

/// sysbench prepares it where it can.
fn a_prepared_begin_leaves_mariadb(ports: [u16; 2]) -> Result<()> {
    for prepare in ["\x16BEGIN", "\x16start transaction read write"] {
        let mut client = Client::connect(ports, "app", 0)?;
        if client.dialects[0] == Dialect::MariaDb {
            client.run(prepare.as_bytes())?;
            ensure!(client.hold(&Programs::default())?.is_none());
            let mut client = client.switch()?;
            client.run(b"\x17\x01\0\0\0\0\x01\0\0\0")?;
            query(&mut client, "INSERT INTO one.t VALUES (3, 'undone'); ROLLBACK")?;
            ensure!(!query(&mut client, "SELECT name FROM one.t")?.contains("undone"));
        }
    }

    Ok(())
}

fn what_is_lost_gives_an_error(ports: [u16; 2]) -> Result<()> {
    let sequence = ("CREATE OR REPLACE SEQUENCE one.s; DO NEXTVAL(one.s)", "SELECT LASTVAL(one.s)");
    for (before, after) in [("DO 1 / 0", "GET DIAGNOSTICS @n = NUMBER"), sequence] {
        let mut client = Client::connect(ports, "app", 0)?;
        if client.dialects == [Dialect::MariaDb; 2] {
            query(&mut client, before)?;
            ensure!(client.hold(&Programs::default())?.is_none());
            let answer = client.switch()?.run(&[b"\x03", after.as_bytes()].concat())?;
            ensure!(
                String::from_utf8_lossy(&answer[0]).contains("dm-proxy could not keep"),
                "{after}"
            );
        }
    }

    Ok(())
}

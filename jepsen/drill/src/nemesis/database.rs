//! Kills or freezes a database server, or ends all sessions. The effect is proven by the state of
//! the process, or by the server's answer.

use anyhow::{Context, Result};
use dm_tests::Server;
use mysql_async::prelude::Queryable;
use tokio::sync::Mutex;

use crate::{
    environment::{self, Environment},
    history::Effect,
    nodes::state_of,
    plan::Database,
};

#[derive(Debug)]
pub(super) struct Down {
    which: Database,
    pid: u32,
    is_killed: bool,
}

fn server(env: &Environment, which: Database) -> Result<&Mutex<Server>> {
    match which {
        Database::FirstSource => env.source(1),
        Database::Target => Ok(env.target()),
    }
}

fn pid(server: &Server) -> Result<u32> {
    u32::try_from(server.pid().context("the server does not run")?).context("read a pid")
}

pub(super) async fn kill(env: &Environment, which: Database) -> Result<Down> {
    let mut server = server(env, which)?.lock().await;
    let pid = pid(&server)?;
    server.kill();
    Ok(Down { which, pid, is_killed: true })
}

pub(super) async fn pause(env: &Environment, which: Database) -> Result<Down> {
    let server = server(env, which)?.lock().await;
    let pid = pid(&server)?;
    server.freeze()?;
    Ok(Down { which, pid, is_killed: false })
}

pub(super) async fn up(env: &Environment, down: Down) -> Result<Effect> {
    let Down { which, pid, is_killed } = down;
    let state = state_of(pid);

    {
        let mut server = server(env, which)?.lock().await;
        if is_killed {
            server.start_again().await.with_context(|| format!("start {} again", which.words()))?;
        } else {
            server.thaw()?;
        }
    }

    env.note_leftovers().await?;
    let wanted = if is_killed { None } else { Some('T') };
    let words = state.map_or("gone".to_owned(), |state| format!("in state {state}"));
    let words = format!("pid {pid} was {words} at the end");

    Ok(if state == wanted { Effect::Proven(words) } else { Effect::NotSeen(words) })
}

/// Ends all sessions of the workers in the target, and returns how many there were.
pub(super) async fn kill_sessions(env: &Environment) -> Result<u64> {
    let mut conn = environment::connect(env.target_opts()).await?;
    let ids: Vec<u64> =
        conn.query("SELECT id FROM information_schema.processlist WHERE user = 'dm'").await?;
    let mut n = 0;
    for id in ids {
        // A session that has ended by itself does not count.
        n += u64::from(conn.query_drop(format!("KILL {id}")).await.is_ok());
    }

    conn.disconnect().await?;
    Ok(n)
}

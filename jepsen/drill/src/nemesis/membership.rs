//! Replaces masters, and lets masters join and leave. The effect is proven by the leader's number
//! of voters and the list of members.

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::http;
use dm_tests::wait;
use serde_json::Value;

use super::{WHO_LIMIT, resolve};
use crate::{environment::Environment, history::Effect, plan::Role};

/// How long a change of members may take on a busy machine.
const LIMIT: Duration = Duration::from_secs(40);

#[derive(Debug)]
pub(super) struct Replaced {
    pub(super) name: String,
    pub(super) proof: String,
}

/// Kills a follower, deletes its disk and removes it from the members. Then a master with an empty
/// disk joins under its name.
pub(super) async fn replace(env: &Environment) -> Result<Replaced> {
    let name = resolve(env, Role::Follower).await?.pop().context("find a follower")?;
    let n_masters = env.nodes().master_names().len();
    let old = member_id(env, &name).await?;
    env.nodes().kill(&name)?;
    take_off(env, &name).await?;
    env.nodes().join_master(&name)?;

    let new = wait::until("the new master to be a member", LIMIT, || async {
        let new = member_id(env, &name).await?;
        Ok((voters(env).await? == n_masters && new != old).then_some(new))
    })
    .await?;
    let proof = format!("{name} was member {old} and is member {new}, {n_masters} voters");

    Ok(Replaced { name, proof })
}

/// Adds two masters and returns their names.
pub(super) async fn grow(env: &Environment) -> Result<Vec<String>> {
    let n_before = env.nodes().master_names().len();
    let added = [1, 2].map(|n| format!("master{}", n_before + n)).to_vec();
    for name in &added {
        env.nodes().join_master(name).with_context(|| format!("let {name} join"))?;
    }

    if let Err(error) = wait_for_voters(env, n_before + added.len()).await {
        // Otherwise each further attempt would leave two more masters.
        shrink(env, &added)
            .await
            .with_context(|| format!("remove the new masters after: {error:#}"))?;
        return Err(error);
    }

    Ok(added)
}

pub(super) async fn shrink(env: &Environment, added: &[String]) -> Result<Effect> {
    let n_before = env.nodes().master_names().len();
    let n_after = n_before - added.len();

    for name in added {
        take_off(env, name).await?;
    }

    wait_for_voters(env, n_after).await?;
    for name in added {
        env.nodes().forget_master(name)?;
    }

    Ok(Effect::Proven(format!("the leader counted {n_before} voters, then {n_after}")))
}

async fn wait_for_voters(env: &Environment, n: usize) -> Result<()> {
    wait::until(&format!("{n} voters"), LIMIT, || async {
        Ok((voters(env).await? == n).then_some(()))
    })
    .await
}

/// Removes a member. This is repeated until it succeeds, because it is refused while there may be
/// no majority.
async fn take_off(env: &Environment, name: &str) -> Result<()> {
    wait::until("a master to be taken off", LIMIT, || async {
        let answer = env.dmctl().json(&["offline-member", "--master", "-n", name]).await?;
        // A request that was interrupted may have succeeded.
        let is_done = answer["result"] == true
            || !member_ids(env).await?.iter().any(|(known, _)| known == name);
        anyhow::ensure!(is_done, "refused: {answer}");
        Ok(Some(()))
    })
    .await
}

/// The number of voters according to the leader.
async fn voters(env: &Environment) -> Result<usize> {
    let leader = env.leader(WHO_LIMIT).await?;
    let api = env.nodes().api(&leader)?;
    Ok(http::get(api, "/metrics").await?.metric("dm_raft_voters").unwrap_or_default() as usize)
}

async fn member_ids(env: &Environment) -> Result<Vec<(String, String)>> {
    let answer: Value = env.dmctl().json(&["list-member", "-m"]).await?;
    let masters =
        answer["members"][0]["master"]["masters"].as_array().context("read list-member")?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    Ok(masters.iter().map(|master| (text(&master["name"]), text(&master["memberID"]))).collect())
}

async fn member_id(env: &Environment, name: &str) -> Result<String> {
    let found = member_ids(env).await?.into_iter().find(|(known, _)| known == name);
    Ok(found.with_context(|| format!("find {name} among the members"))?.1)
}

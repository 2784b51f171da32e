//! W1: clients read, write and compare-and-swap registers in the masters' key-value store, through
//! any master.
//!
//! All values are unique. Each group of registers is used for some seconds only. This limits the
//! work of the checker that searches for a valid order. A write without an answer may have taken
//! effect; a read without an answer is ignored.

use std::time::Duration;

use dm_proto::meta::{CasRequest, GetRequest, PutRequest, meta_client::MetaClient};
use fastrand::Rng;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};

use super::Record;
use crate::{
    history::{Asked, Completion},
    random,
};

const LIMIT: Duration = Duration::from_millis(1500);
/// Clients begin at about the same moments, this far apart. So their operations overlap, and yet
/// unoptimised masters leave CPU time to the workers.
const ROUND_NS: u64 = 200_000_000;
/// The pause after an operation whose result is not known. Many such operations would not prove
/// more than a few.
const BACKOFF: Duration = Duration::from_millis(300);
/// The number of registers that are used at the same time.
const N_REGISTERS: u64 = 3;
/// How long a group of registers is used, in nanoseconds.
const GROUP_NS: u64 = 8_000_000_000;

/// Connects to every master at the first request.
///
/// # Errors
/// An address is not valid.
pub(super) fn clients(addrs: &[String]) -> anyhow::Result<Vec<MetaClient<Channel>>> {
    addrs
        .iter()
        .map(|addr| {
            let endpoint = Endpoint::from_shared(format!("http://{addr}"))?
                .connect_timeout(Duration::from_millis(500));
            Ok(MetaClient::new(endpoint.connect_lazy()))
        })
        .collect()
}

/// Starts `n` clients.
///
/// # Errors
/// An address is not valid.
pub fn start(
    record: &Record,
    addrs: &[String],
    n: usize,
    seed: u64,
) -> anyhow::Result<Vec<JoinHandle<()>>> {
    (0..n)
        .map(|client| {
            let random = random::stream(seed, &format!("register {client}"));
            Ok(tokio::spawn(run(record.clone(), clients(addrs)?, random)))
        })
        .collect()
}

async fn run(record: Record, clients: Vec<MetaClient<Channel>>, mut random: Rng) {
    let mut process = record.process();

    // the value that this client saw last, which it expects in a compare-and-swap
    let mut seen: (u64, Option<u64>) = (0, None);
    let round_ns = ROUND_NS * u64::from(record.slowdown);
    while !record.is_stopped() {
        tokio::time::sleep(Duration::from_nanos(
            round_ns - record.now() % round_ns + random.u64(..ROUND_NS / 8),
        ))
        .await;

        let Some(mut client) = random.choice(&clients).cloned() else { return };
        let invoked = record.now();
        let key = invoked / GROUP_NS * N_REGISTERS + random.u64(..N_REGISTERS);

        // unique among all clients, because process numbers are
        let value = record.process();
        let asked = match random.u64(..4) {
            0 => Asked::Read { key },
            1 => Asked::Write { key, value },
            // the expected value is mostly the one that was seen last, so that some of these
            // operations succeed
            _ => Asked::Cas { key, expect: if seen.0 == key { seen.1 } else { None }, value },
        };

        let completion = match tokio::time::timeout(LIMIT, ask(&mut client, &asked)).await {
            Ok(completion) => completion,
            Err(_) => without_answer(&asked, "timeout".to_owned()),
        };
        match (&asked, &completion) {
            (Asked::Read { .. }, Completion::Ok { read, .. }) => seen = (key, *read),
            (Asked::Write { .. } | Asked::Cas { .. }, Completion::Ok { .. }) => {
                seen = (key, Some(value))
            }
            _ => {}
        }

        let is_open = matches!(completion, Completion::Info { .. });
        process = record.done(process, asked, invoked, completion);
        if is_open {
            tokio::time::sleep(BACKOFF).await;
        }
    }
}

fn without_answer(asked: &Asked, error: String) -> Completion {
    match asked {
        Asked::Read { .. } => Completion::Fail { error },
        Asked::Write { .. } | Asked::Cas { .. } | Asked::Append { .. } | Asked::Transfer { .. } => {
            Completion::Info { error }
        }
    }
}

fn name(key: u64) -> String {
    format!("drill/{key}")
}

async fn ask(client: &mut MetaClient<Channel>, asked: &Asked) -> Completion {
    let client_name = String::new();
    let answer = match asked {
        Asked::Read { key } => match client.get(GetRequest { key: name(*key) }).await {
            Ok(answer) => {
                let answer = answer.into_inner();
                match answer.value.as_deref().map(str::parse::<u64>) {
                    None => Ok(Completion::Ok { read: None, revision: Some(answer.revision) }),
                    Some(Ok(read)) => {
                        Ok(Completion::Ok { read: Some(read), revision: Some(answer.revision) })
                    }
                    // Nobody writes such a value, so the checkers report it.
                    Some(Err(_)) => {
                        Ok(Completion::Ok { read: Some(u64::MAX), revision: Some(answer.revision) })
                    }
                }
            }
            Err(status) => Err(status),
        },
        Asked::Write { key, value } => {
            let request = PutRequest {
                key: name(*key),
                value: value.to_string(),
                client: client_name,
                seq: 0,
            };
            let answer = client.put(request).await;

            answer.map(|answer| Completion::Ok {
                read: None,
                revision: Some(answer.into_inner().revision),
            })
        }
        Asked::Cas { key, expect, value } => {
            let expect = expect.map(|expect| expect.to_string());
            let request = CasRequest {
                key: name(*key),
                expect,
                value: value.to_string(),
                client: client_name,
                seq: 0,
            };

            client.cas(request).await.map(|answer| {
                let answer = answer.into_inner();
                if answer.swapped {
                    Completion::Ok { read: None, revision: Some(answer.revision) }
                } else {
                    Completion::Differs { revision: Some(answer.revision) }
                }
            })
        }
        Asked::Append { .. } | Asked::Transfer { .. } => {
            Ok(Completion::Fail { error: "no register".to_owned() })
        }
    };

    answer.unwrap_or_else(|status| without_answer(asked, format!("{:?}", status.code())))
}

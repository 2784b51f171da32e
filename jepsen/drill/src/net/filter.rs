//! Decides which packets a node receives and sends.
//!
//! Each node has two sets of addresses. It drops packets that come from the first (the node is
//! deaf) and packets that go to the second (it is mute). Counters show how many packets were
//! dropped, which proves that a cut took effect. If the sets are empty, no packet is dropped.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddrV4},
    process::Stdio,
};

use anyhow::{Context, Result, ensure};

use super::View;

/// The rules of a node, with both sets empty.
pub(super) const RULES: &str = "table inet dmj {
  set deaf { type ipv4_addr; }
  set mute { type ipv4_addr; }
  counter lost_in { }
  counter lost_out { }
  chain in { type filter hook input priority 0; policy accept; ip saddr @deaf counter name \
      \"lost_in\" drop; }
  chain out { type filter hook output priority 0; policy accept; ip daddr @mute counter name \
      \"lost_out\" drop; }
}";

/// One direction that is cut at one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Block {
    pub node: String,
    pub side: Side,
    pub peer: Ipv4Addr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The node does not receive packets from the peer.
    Deaf,
    /// The peer does not receive packets from the node.
    Mute,
}

impl Side {
    fn set(self) -> &'static str {
        match self {
            Self::Deaf => "deaf",
            Self::Mute => "mute",
        }
    }
}

/// How long a connection may take, in seconds. After that it counts as cut.
const CONNECT_LIMIT: &str = "0.7";

impl View {
    /// Cuts these directions, and counts those that are cut already.
    ///
    /// # Errors
    /// `nft` refuses it.
    pub async fn cut(&self, blocks: &BTreeSet<Block>) -> Result<()> {
        let fresh = self.held(|cuts| {
            let counted = blocks.iter().filter(|block| {
                let n = cuts.entry((*block).clone()).or_default();
                *n += 1;
                *n == 1
            });
            counted.cloned().collect()
        });
        self.change(fresh, "add").await
    }

    /// Reverses [`View::cut`]. Directions that another fault still needs stay cut.
    ///
    /// # Errors
    /// `nft` refuses it.
    pub async fn mend(&self, blocks: &BTreeSet<Block>) -> Result<()> {
        let free = self.held(|cuts| {
            let mut free = Vec::new();
            for block in blocks {
                match cuts.get_mut(block) {
                    Some(n) if *n > 1 => *n -= 1,
                    Some(_) => {
                        cuts.remove(block);
                        free.push(block.clone());
                    }
                    None => {}
                }
            }

            free
        });

        self.change(free, "delete").await
    }

    /// Whether a fault has cut the connection between these two, in any direction.
    pub fn is_held(&self, block: &Block) -> bool {
        let Some(of_node) = self.nodes.get(&block.node) else { return false };
        self.held(|cuts| {
            cuts.keys().any(|other| {
                let of_other = self.nodes.get(&other.node);
                (other.node == block.node && other.peer == block.peer)
                    || (of_other == Some(&block.peer) && other.peer == *of_node)
            })
        })
    }

    fn held<T>(&self, f: impl FnOnce(&mut BTreeMap<Block, usize>) -> T) -> T {
        f(&mut self.cuts.lock())
    }

    async fn change(&self, blocks: Vec<Block>, verb: &str) -> Result<()> {
        let mut script = String::new();
        for Block { node, side, peer } in blocks {
            let namespace = self.namespace(&node);
            let set = side.set();
            script.push_str(&format!(
                "ip netns exec {namespace} nft {verb} element inet dmj {set} '{{ {peer} }}'\n"
            ));
        }

        run(&script).await.map(drop)
    }

    /// The number of packets that a node has dropped so far.
    ///
    /// # Errors
    /// `nft` refuses it.
    pub async fn n_lost(&self, node: &str) -> Result<u64> {
        let text = run(&format!(
            "ip netns exec {} nft list counters table inet dmj",
            self.namespace(node)
        ))
        .await?;
        Ok(packets(&text))
    }

    /// Whether a node can open a connection.
    ///
    /// # Errors
    /// The test cannot be executed.
    pub async fn can_connect(&self, node: &str, to: SocketAddrV4) -> Result<bool> {
        let namespace = self.namespace(node);
        let ip = to.ip();
        let port = to.port();
        let script = format!(
            "ip netns exec {namespace} timeout {CONNECT_LIMIT} bash -c 'exec \
             3<>/dev/tcp/{ip}/{port}' 2>/dev/null && echo yes || echo no"
        );

        Ok(run(&script).await?.trim() == "yes")
    }
}

/// The sum of all `packets N` in a listing.
fn packets(listing: &str) -> u64 {
    let mut words = listing.split_whitespace();
    let mut sum = 0;
    while let Some(word) = words.next() {
        if word == "packets" {
            sum += words.next().and_then(|n| n.parse::<u64>().ok()).unwrap_or(0);
        }
    }

    sum
}

async fn run(script: &str) -> Result<String> {
    let command = super::command(script);
    let output = tokio::process::Command::from(command)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .context("start a shell")?;
    ensure!(
        output.status.success(),
        "{}: {}",
        script.trim(),
        String::from_utf8_lossy(&output.stderr).trim()
    );

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_of_all_counters_are_added() {
        let listing = "table inet dmj {\n counter lost_in {\n packets 12 bytes 720\n }\n \
                       counter lost_out {\n packets 3 bytes 1\n }\n}";
        assert_eq!(packets(listing), 15);
        assert_eq!(packets(""), 0);
    }
}

//! Decides which tidb-servers hang.
//!
//! Time is counted in rounds, the ticks of a one-second timer, so that a pause of this process does
//! not count as silence of a server. A round counts against a server only if another one has
//! answered. Otherwise the network or the whole cluster may be at fault, and a new connection would
//! be no better.

/// A server that works may miss one round, because probes are not aligned with the rounds.
const LATE: u32 = 2;
/// A shorter limit would gain little, because the locks of a frozen server stay for 20 s. With a
/// longer one, `liveness::Heartbeat` would first conclude that the whole target hangs.
const HANGING: u32 = 10;
/// Twice the time after which TiDB has removed the server from its own list.
const EXPIRED: u32 = 180;

/// The default is that of a server that has just answered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Health {
    n_silent_rounds: u32,
    /// The rounds in which it was late while another server was not.
    n_missed_rounds: u32,
}

impl Health {
    pub(super) fn is_late(self) -> bool {
        self.n_silent_rounds > LATE
    }

    pub(super) fn is_hanging(self) -> bool {
        self.n_missed_rounds >= HANGING
    }

    /// It has hung for so long that nothing in the cluster waits for it any more.
    pub(super) fn is_expired(self) -> bool {
        self.n_missed_rounds >= EXPIRED
    }
}

/// Ends a round for all servers that have a probe.
pub(super) fn end_round(mut servers: Vec<&mut Health>) {
    for server in &mut servers {
        server.n_silent_rounds = server.n_silent_rounds.saturating_add(1);
    }

    if servers.iter().any(|server| !server.is_late()) {
        for server in servers.into_iter().filter(|server| server.is_late()) {
            server.n_missed_rounds += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first round after which server 0 hangs. `answers` gets the server and the round.
    fn verdict(n_servers: usize, answers: impl Fn(usize, u32) -> bool) -> Option<u32> {
        let mut servers = vec![Health::default(); n_servers];

        (1..1000).find(|round| {
            for (server_idx, server) in servers.iter_mut().enumerate() {
                if answers(server_idx, *round) {
                    *server = Health::default();
                }
            }

            end_round(servers.iter_mut().collect());
            servers[0].is_hanging()
        })
    }

    #[test]
    fn a_server_hangs_after_twelve_rounds_in_which_only_others_answer() {
        assert_eq!(verdict(3, |server, _| server == 2), Some(12));
        assert_eq!(verdict(3, |server, round| server == 2 && round % 2 == 0), Some(12));
        assert_eq!(verdict(3, |server, round| server > 0 || round % 11 == 0), None);
    }

    #[test]
    fn an_outage_of_all_servers_counts_against_none() {
        assert_eq!(verdict(1, |_, _| false), None);
        assert_eq!(verdict(3, |_, _| false), None);
        assert_eq!(verdict(3, |server, round| round > if server == 0 { 108 } else { 100 }), None);
    }
}

//! Reads the password file and `mysql.user`, which let sessions log in to the other server, and warns of accounts that
//! the proxy opens to other hosts. No password or hash is logged or leaves the process.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use anyhow::{Context, Result};
use dm_mysql::{Connector, Purpose, query::typed};
use dm_proxy_gate::Side;
use dm_proxy_sessions::login::Authenticator;
use futures::future::join_all;
use tokio::{
    net::{UdpSocket, lookup_host},
    sync::Mutex,
    time::timeout,
};
use tracing::{info, warn};

use crate::servers::Servers;

const READ_LIMIT: Duration = Duration::from_secs(15);
/// The servers' own accounts, to which nobody can log in.
const INTERNAL: [&str; 4] = ["mysql.sys", "mysql.session", "mysql.infoschema", "mariadb.sys"];

pub(crate) struct Accounts {
    authenticator: Authenticator,
    password_file: Option<String>,
    /// Clients on other hosts can connect. For the others, the proxy does not change the host that a server sees.
    is_exposed: bool,
    /// The last successful reading of each server.
    known: Mutex<BTreeMap<Side, Listing>>,
}

#[derive(Default)]
struct Listing {
    /// User names and authentication strings.
    hashes: Vec<(String, String)>,
    /// The accounts that are restricted by host, and match the proxy's.
    restricted: Vec<String>,
}

impl Accounts {
    pub(crate) fn new(authenticator: Authenticator, password_file: Option<String>, listen: IpAddr) -> Self {
        Self { authenticator, password_file, is_exposed: !listen.is_loopback(), known: Mutex::default() }
    }

    pub(crate) async fn read_passwords(&self) -> Result<()> {
        let Some(path) = &self.password_file else { return Ok(()) };
        let passwords = async { parse_passwords(&tokio::fs::read_to_string(path).await?) };
        self.authenticator.set_passwords(passwords.await.with_context(|| format!("read --password-file {path}"))?);
        Ok(())
    }

    /// A failure is only logged: the dry run names the sessions that cannot log in because of it.
    pub(crate) async fn read_servers(&self, servers: &Servers) {
        let sides = [Side::Source, Side::Target];
        let listings = join_all(sides.map(async |side| timeout(READ_LIMIT, list(servers, side)).await?)).await;
        let mut known = self.known.lock().await;
        for (side, listing) in sides.into_iter().zip(listings) {
            let (server, old) = (servers.address(side), known.entry(side).or_default());
            match listing.map_err(|error| error.root_cause().to_string()) {
                Ok(listing) => {
                    if self.is_exposed && listing.restricted.iter().any(|it| !old.restricted.contains(it)) {
                        warn!(
                            server,
                            accounts = listing.restricted.join(", "),
                            "these accounts are restricted by host, but any host can use them through this proxy; \
                             protect its port with a firewall, or listen on loopback"
                        );
                    }
                    *old = listing;
                }
                Err(error) if self.is_exposed => {
                    warn!(server, error, "not checked: which accounts this proxy opens to other hosts");
                }
                Err(error) => {
                    info!(server, error, "without mysql.user, mysql_native_password accounts need --password-file");
                }
            }
        }
        self.authenticator.set_native_hashes(known.values().flat_map(|it| it.hashes.clone()).collect());
    }
}

async fn list(servers: &Servers, side: Side) -> Result<Listing> {
    let mut conn = Connector::new(&servers.config(side).without_function_check(), Purpose::Check).connect().await?;
    // A server matches both the client's name and its IP address, but USER() shows only the name if there is one.
    let own_ip = local_ip(&servers.address(side)).await?;
    let seen: String = typed::first(&mut conn, "SELECT SUBSTRING_INDEX(USER(), '@', -1)").await?.unwrap_or_default();
    let (ip, name) = (seen.parse().unwrap_or(own_ip), seen.to_lowercase().replace(['\'', '\\'], ""));
    let sql = format!(
        "SELECT User, Host, IF(authentication_string LIKE '*%', authentication_string, ''), \
         '{name}' LIKE LOWER(Host) OR '{ip}' LIKE Host FROM mysql.user ORDER BY 1, 2"
    );
    let mut listing = Listing::default();
    for (user, host, hash, is_like) in typed::rows::<(String, String, String, bool)>(&mut conn, &sql).await? {
        if (is_like || is_in_network(ip, &host) == Some(true)) && host != "%" && !INTERNAL.contains(&user.as_str()) {
            listing.restricted.push(format!("{user}@{host}"));
        }
        listing.hashes.push((user, hash));
    }
    Ok(listing)
}

/// The address from which this host reaches `server`. No packet is sent.
async fn local_ip(server: &str) -> Result<IpAddr> {
    let server = lookup_host(server).await?.min().context("the server's name has no address")?;
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(server).await?;
    Ok(socket.local_addr()?.ip())
}

/// `None` unless `host` is an IPv4 address with a netmask or prefix length (MySQL manual, "Specifying Account Names").
fn is_in_network(ip: IpAddr, host: &str) -> Option<bool> {
    let (IpAddr::V4(ip), (network, mask)) = (ip, host.split_once('/')?) else { return None };
    let of_length = |n_bits| Ipv4Addr::from_bits(!u32::MAX.unbounded_shr(n_bits));
    let mask = mask.parse().ok().or_else(|| mask.parse().ok().map(of_length))?;
    Some(ip & mask == network.parse::<Ipv4Addr>().ok()? & mask)
}

fn parse_passwords(text: &str) -> Result<Vec<(String, String)>> {
    let entries = text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty() && !line.starts_with('#'));
    let parse = |(line, number): (&str, u64)| {
        let (user, password) = line.split_once(':').with_context(|| format!("line {number} is not USER:PASSWORD"))?;
        Ok((user.to_owned(), password.to_owned()))
    };
    entries.map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_keeps_its_colons_and_spaces_and_is_in_no_error() {
        assert_eq!(parse_passwords("# shop\n\napp:a:b \r\n").unwrap(), [("app".to_owned(), "a:b ".to_owned())]);
        assert_eq!(format!("{:#}", parse_passwords("a:b\nsecret").unwrap_err()), "line 2 is not USER:PASSWORD");
    }

    #[test]
    fn networks_have_a_mask_or_a_length() {
        let hosts = ["10.1.0.0/255.255.0.0", "10.1.0.0/16", "10.1.0.0/24", "10.1.2.3/32", "10.%"];
        let found = hosts.map(|host| is_in_network([10, 1, 2, 3].into(), host));
        assert_eq!(found, [Some(true), Some(true), Some(false), Some(true), None]);
    }
}

//! Which user listens on a loopback port, according to the kernel's socket tables (`proc_net(5)`).

use std::{
    fs::File,
    io::{BufRead, BufReader},
    net::{IpAddr, SocketAddr},
};

const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// `TCP_LISTEN` in the column `st`.
const LISTENING: &str = "0A";

/// Whether a connection to `addr` stays on this machine, and reaches a socket of the user `uid`.
/// False if that cannot be determined.
pub(crate) fn is_of_user(addr: SocketAddr, uid: u32) -> bool {
    let ip = addr.ip().to_canonical();
    let tables = TABLES.iter().filter_map(|path| File::open(path).ok());
    // Each table has a header, and lists the listening sockets before all connections.
    let listeners = tables.flat_map(|table| {
        BufReader::new(table).lines().skip(1).map_while(|line| parse(&line.ok()?))
    });
    let users: Vec<u32> = listeners
        .filter(|(bound, _)| bound.port() == addr.port())
        .filter(|(bound, _)| bound.ip() == ip || bound.ip().is_unspecified())
        .map(|(_, user)| user)
        .collect();

    ip.is_loopback() && !users.is_empty() && users.iter().all(|user| *user == uid)
}

/// The address and the user of a listening socket; `None` for any other line.
fn parse(line: &str) -> Option<(SocketAddr, u32)> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let [_, local, _, LISTENING, _, _, _, uid, ..] = columns[..] else { return None };
    let (ip, port) = local.split_once(':')?;

    // The address is printed as 32-bit words in the machine's byte order.
    let mut bytes = hex::decode(ip).ok()?;
    if cfg!(target_endian = "little") {
        bytes.chunks_mut(4).for_each(<[u8]>::reverse);
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };

    Some((SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?), uid.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_belongs_to_the_user_who_listens_on_it() {
        let uid = nix::unistd::geteuid().as_raw();
        // A machine may lack IPv6.
        let ipv6 = TcpListener::bind("[::1]:0").ok();
        for listener in ipv6.into_iter().chain([TcpListener::bind("127.0.0.7:0").unwrap()]) {
            let addr = listener.local_addr().unwrap();
            assert!(is_of_user(addr, uid), "{addr}");
            assert!(!is_of_user(addr, uid + 1), "{addr}");
            assert!(!is_of_user(SocketAddr::from(([127, 0, 0, 8], addr.port())), uid), "{addr}");
        }
    }
}

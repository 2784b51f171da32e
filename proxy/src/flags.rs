//! dm-proxy's command line. There is no configuration file: the servers come from the task.

use std::{
    net::{Ipv4Addr, SocketAddr, ToSocketAddrs},
    path::PathBuf,
};

use clap::Parser;
use dm_runtime::tls::Fingerprint;

/// forwards an application's connections to the source of a task, and moves them to the target at
/// the cutover
#[derive(Debug, Parser)]
#[command(name = "dm-proxy", version)]
pub struct Flags {
    /// client addresses of masters, comma separated
    #[arg(
        long,
        env = "DM_MASTER_ADDR",
        value_delimiter = ',',
        value_parser = master,
        default_value = "127.0.0.1:8261"
    )]
    pub(crate) master_addr: Vec<String>,
    /// the task, which must have one source
    #[arg(long, env = "DM_TASK")]
    pub(crate) task: String,
    /// address for the application, as HOST:PORT; a port alone is on loopback
    #[arg(long, env = "DM_LISTEN", value_parser = listen, default_value = "127.0.0.1:6033")]
    pub(crate) listen: SocketAddr,
    /// name in the member list; default: the host's name
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// where the proxy stores its side, so that it can restart without a master; default:
    /// ~/.local/state/dm/proxy
    #[arg(long, env = "DM_PROXY_DATA_DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// leave the cluster on SIGTERM, as on SIGINT; otherwise the proxy stays a member, and cutovers
    /// wait for its restart
    #[arg(long)]
    pub(crate) leave_on_terminate: bool,
    /// address for probes and metrics, in plain HTTP
    #[arg(long)]
    pub(crate) status_addr: Option<String>,
    /// file of USER:PASSWORD lines, for accounts whose login reveals no password; read again at
    /// every dry run and cutover
    #[arg(long)]
    pub(crate) password_file: Option<String>,
    /// certificate for the application's TLS, in PEM format; default: a self-signed one
    #[arg(long, requires = "listen_ssl_key")]
    pub(crate) listen_ssl_cert: Option<String>,
    /// key of that certificate, in PEM format
    #[arg(long, requires = "listen_ssl_cert")]
    pub(crate) listen_ssl_key: Option<String>,
    /// use TLS to the servers also for clients without TLS, which opens REQUIRE SSL accounts to
    /// them
    #[arg(long)]
    pub(crate) always_encrypt: bool,
    /// record no statements for `dmctl check-statements`
    #[arg(long)]
    pub(crate) no_workload: bool,
    /// log level: debug, info, warn, error, fatal
    #[arg(short = 'L', long)]
    pub(crate) log_level: Option<String>,
    /// log file path
    #[arg(long)]
    pub(crate) log_file: Option<String>,
    /// the format of the log, text or json
    #[arg(long)]
    pub(crate) log_format: Option<String>,
    /// file with a token of the proxy role, instead of DM_PROXY_TOKEN; read again for each
    /// connection to a master
    #[arg(long)]
    pub(crate) token_file: Option<String>,
    /// use TLS to the master, and accept only this certificate; printed by
    /// `dmctl migrate --proxy-addr HOST:PORT`
    #[arg(long, value_name = "sha256:HEX", conflicts_with_all = ["ssl_ca", "ssl_cert", "ssl_key"])]
    pub(crate) master_fingerprint: Option<Fingerprint>,
    /// path of file that contains the CAs of the masters' certificates
    #[arg(long)]
    pub(crate) ssl_ca: Option<String>,
    /// path of file that contains the X509 certificate for the masters, in PEM format
    #[arg(long)]
    pub(crate) ssl_cert: Option<String>,
    /// path of file that contains its X509 key in PEM format
    #[arg(long)]
    pub(crate) ssl_key: Option<String>,
}

fn master(text: &str) -> Result<String, &'static str> {
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest).trim().trim_end_matches('/');
    let is_valid = bare
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    is_valid.then(|| bare.to_owned()).ok_or("expected HOST:PORT")
}

/// `:PORT` is refused, because it does not say whether other hosts may connect.
fn listen(text: &str) -> Result<SocketAddr, &'static str> {
    if let Ok(port) = text.parse::<u16>() {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    // IPv4 comes first, as for `localhost` in the MySQL clients.
    let resolved = text.to_socket_addrs().ok().and_then(Iterator::min);
    resolved.ok_or("expected a port, HOST:PORT, or 0.0.0.0:PORT for all interfaces")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_host_opens_the_port_to_the_network() {
        assert!(Flags::parse_from(["dm-proxy", "--task=shop"]).listen.ip().is_loopback());
        assert_eq!(listen("3307").unwrap().to_string(), "127.0.0.1:3307");
        assert!(listen("0.0.0.0:3307").unwrap().ip().is_unspecified());
        assert!(listen(":3307").is_err() && listen("70000").is_err());
    }
}

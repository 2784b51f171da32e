//! The arguments of `access` and `audit`. The comments are what `--help` prints.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum AccessSubcommand {
    /// Creates a token and prints it once; the first rule, except a proxy's, must name an admin,
    /// and turns access control on
    #[command(after_help = "Examples:\n  dmctl access create-token ada --role admin\n  \
                            dmctl access create-token web --role proxy --task shop")]
    CreateToken {
        /// The name that the audit log shows
        name: String,
        /// What the token may do
        #[arg(long, value_parser = ["viewer", "operator", "admin", "proxy"])]
        role: String,
        /// The only task whose dm-proxy may use the token
        #[arg(long, required_if_eq("role", "proxy"))]
        task: Option<String>,
    },
    /// Sets the role of a client certificate
    #[command(after_help = "Examples:\n  dmctl access grant ops.example.com --role operator")]
    Grant {
        /// The certificate's common name, or a DNS or URI subject alternative name
        name: String,
        /// What the certificate may do
        #[arg(long, value_parser = ["viewer", "operator", "admin", "proxy", "worker", "master"])]
        role: String,
        /// The only task whose dm-proxy may use the certificate
        #[arg(long, required_if_eq("role", "proxy"))]
        task: Option<String>,
    },
    /// Removes a token with its console sessions, or the role of a certificate
    #[command(after_help = "Examples:\n  dmctl access revoke ada")]
    Revoke {
        /// The name, as in `access list`
        name: String,
    },
    /// Lists the rules
    #[command(after_help = "Examples:\n  dmctl access list")]
    List,
    /// Removes all rules, so that everybody who can connect may do everything
    #[command(after_help = "Examples:\n  dmctl access disable --yes")]
    Disable {
        /// Confirm that all tokens and roles are deleted
        #[arg(long = "yes", required = true)]
        _yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    /// Show only the commands for this task
    pub(crate) task: Option<String>,
    /// Show only records with this text in the caller, address, interface, command or result
    #[arg(long)]
    pub(crate) search: Option<String>,
    /// The number of records to show; the cluster keeps 10,000
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
}

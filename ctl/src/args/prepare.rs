//! The arguments of `prepare`. No password is among them, because every user of the machine can
//! read arguments.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  dmctl prepare shop\n  dmctl prepare shop --dry-run\n  \
                        dmctl prepare shop --yes --admin root --passwords passwords.txt \
                        --change-settings")]
pub(crate) struct PrepareArgs {
    /// The task's name or file
    pub(crate) task: String,
    /// Shows the plan and writes the accounts script, but changes nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Applies the plan without asking for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) yes: bool,
    /// An administrator of the target, who changes the accounts; the password is asked for, or read
    /// from DM_ADMIN_PASSWORD
    #[arg(long, value_name = "USER")]
    pub(crate) admin: Option<String>,
    /// A file with lines `USER[@HOST]=PASSWORD`, for the accounts whose hash the target cannot use
    #[arg(long, value_name = "FILE")]
    pub(crate) passwords: Option<PathBuf>,
    /// Lets DM change the target's accounts, views and routines that it has not created
    #[arg(long)]
    pub(crate) adopt: bool,
    /// Also changes the target's server-wide settings, which affects its other applications
    #[arg(long)]
    pub(crate) change_settings: bool,
    /// Administrators and locked accounts that the application uses, as USER or USER@HOST
    #[arg(long, value_delimiter = ',', value_name = "ACCOUNT")]
    pub(crate) accounts: Vec<String>,
    /// Directory for the accounts script
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub(crate) script_dir: PathBuf,
}

//! The arguments of `cutover`. The comments are what `--help` prints.

use std::{fmt, path::PathBuf, time::Duration};

use clap::{ArgGroup, Args, builder::PossibleValuesParser};
use dm_config::duration::GoDuration;
use dm_cutover_machine::checklist::Topic;
use dm_proto::pb::CutoverOptions;
use dm_traffic::{Commands, DEFAULT_TIMEOUT, TrafficCommand};

const EXAMPLES: &str = "Examples:
  # Show the checklist; nothing changes
  dmctl cutover shop --dry-run
  # Move the application to the target
  dmctl cutover shop
  # Move its connections, too
  dmctl cutover shop --pause-command './traffic pause' --switch-command './traffic switch' --resume-command './traffic resume'
  # Show the last cutover, and write its scripts again
  dmctl cutover shop --status
  # Go back
  dmctl cutover shop-back";

const EXISTING: &str = "An existing cutover";
const PROXY: &str = "With dm-proxy";
const OPERATIONS: [&str; 7] = ["status", "abort", "continues", "forget", "abandon", "fall_back", "done"];

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group(ArgGroup::new("action").args(["dry_run", "rehearse"]).args(OPERATIONS)))]
#[command(group(ArgGroup::new("lossy").args(["abandon", "fall_back"])))]
pub(crate) struct CutoverArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// Show the checklist and write the scripts; the application keeps writing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Stop the writes, measure the pause, and resume on the source
    #[arg(long)]
    pub(crate) rehearse: bool,
    /// Directory for the scripts and the validation report
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub(crate) script_dir: PathBuf,
    #[command(flatten)]
    pub(crate) options: OptionFlags,
    #[command(flatten)]
    pub(crate) traffic: TrafficFlags,
    /// Show the task's last cutover, also if the task no longer exists
    #[arg(long, help_heading = EXISTING)]
    pub(crate) status: bool,
    /// Undo a cutover that has not reached its commit point
    #[arg(long, help_heading = EXISTING)]
    pub(crate) abort: bool,
    /// Let an interrupted cutover finish or undo itself, and run the outstanding commands that are given again
    #[arg(long = "continue", help_heading = EXISTING)]
    pub(crate) continues: bool,
    /// Delete the record of the cutover, and leave the servers as they are
    #[arg(long, help_heading = EXISTING)]
    pub(crate) forget: bool,
    /// After the commit point: make the source writable, and let the task replicate again
    #[arg(long, help_heading = EXISTING)]
    pub(crate) abandon: bool,
    /// After the commit point: make the source writable without the target, which has failed
    #[arg(long, help_heading = EXISTING)]
    pub(crate) fall_back: bool,
    /// Confirm that --abandon or --fall-back may lose writes
    #[arg(long, requires = "lossy", help_heading = EXISTING)]
    #[arg(conflicts_with_all = ["dry_run", "rehearse", "status", "abort", "continues", "forget", "done", "OptionFlags", "TrafficFlags"])]
    pub(crate) yes: bool,
    /// Report that you have run an outstanding command by hand
    #[arg(long, value_name = "COMMAND", help_heading = EXISTING)]
    #[arg(value_parser = TrafficCommand::ALL.map(TrafficCommand::as_str))]
    pub(crate) done: Option<String>,
}

/// The flags of a new cutover. The master has the defaults.
#[derive(Debug, Args)]
#[group(conflicts_with_all = OPERATIONS)]
pub(crate) struct OptionFlags {
    /// How writes to the source are stopped [default: the kind that the checklist recommends]
    #[arg(long, value_name = "KIND", value_parser = ["accounts", "server", "external"])]
    block: Option<String>,
    /// The application's accounts, comma separated [default: DM determines them]
    #[arg(long, value_delimiter = ',', value_name = "USER[@HOST]")]
    accounts: Vec<String>,
    /// Allow a write block that also stops clients outside the migration
    #[arg(long)]
    stop_others: bool,
    /// Continue although these items of the checklist block, comma separated; never one that means lost writes
    #[arg(long, value_delimiter = ',', value_name = "ITEM")]
    #[arg(value_parser = PossibleValuesParser::new(Topic::ALL.map(Topic::name)))]
    accept: Vec<String>,
    /// Target tables that are not compared, such as 'shop.log_*', comma separated
    #[arg(long, value_delimiter = ',', value_name = "SCHEMA.TABLE")]
    skip: Vec<String>,
    /// Compare all rows again first, instead of relying on the last round of validation
    #[arg(long)]
    recompare: bool,
    /// Require the reverse task, or add it to a finished cutover [default: it starts where the migration can have one]
    #[arg(long, conflicts_with = "no_reverse")]
    pub(crate) reverse: bool,
    /// Start no reverse task
    #[arg(long)]
    no_reverse: bool,
    /// The limit of the outage, after which the cutover undoes itself [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    max_downtime: Option<Duration>,
    /// With --block external, how long nobody must have written to the source [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    quiet_time: Option<Duration>,
    /// The limit of each wait before the outage [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    timeout: Option<Duration>,
    /// How long the master watches the former source for writes [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    watch: Option<Duration>,
    /// How long the proxies wait for open transactions, before they release everybody and try again [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration, help_heading = PROXY)]
    max_hold: Option<Duration>,
    /// Close the sessions that cannot move, also in a rehearsal
    #[arg(long, help_heading = PROXY)]
    close_sessions: bool,
    /// Move open transactions that have neither written nor locked; they get a new snapshot
    #[arg(long, help_heading = PROXY)]
    move_idle_transactions: bool,
}

#[derive(Args)]
#[group(conflicts_with_all = ["status", "forget", "abandon", "fall_back", "done"])]
#[command(next_help_heading = "Moving the traffic")]
#[command(group(ArgGroup::new("commands").multiple(true).args(["pause_command", "switch_command", "resume_command"])))]
pub(crate) struct TrafficFlags {
    /// Shell command that holds the traffic before writes are blocked; its failure undoes the cutover
    #[arg(long, value_name = "COMMAND", requires = "resume_command")]
    pause_command: Option<String>,
    /// Shell command that points the traffic to DM_TARGET_HOST and DM_TARGET_PORT after the commit point
    #[arg(long, value_name = "COMMAND")]
    switch_command: Option<String>,
    /// Shell command that releases the traffic after the switch, and after an undo
    #[arg(long, value_name = "COMMAND")]
    resume_command: Option<String>,
    /// A command that runs longer is killed, and has failed [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration, requires = "commands")]
    command_timeout: Option<Duration>,
}

impl CutoverArgs {
    pub(crate) fn to_options(&self) -> CutoverOptions {
        let flags = &self.options;
        // In the message, 0 stands for the default.
        let millis =
            |time: Option<Duration>| time.map_or(0, |it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX).max(1));
        CutoverOptions {
            block: flags.block.clone().unwrap_or_default(),
            accounts: flags.accounts.clone(),
            stop_others: flags.stop_others,
            accept: flags.accept.clone(),
            skip: flags.skip.clone(),
            recompare: flags.recompare,
            reverse: (flags.reverse || flags.no_reverse).then_some(flags.reverse),
            rehearse: self.rehearse,
            max_downtime_ms: millis(flags.max_downtime),
            quiet_ms: millis(flags.quiet_time),
            timeout_ms: millis(flags.timeout),
            watch_ms: millis(flags.watch),
            max_hold_ms: millis(flags.max_hold),
            close_sessions: flags.close_sessions,
            move_idle_transactions: flags.move_idle_transactions,
        }
    }
}

impl TrafficFlags {
    pub(crate) fn to_commands(&self) -> Commands {
        let texts =
            TrafficCommand::ALL.into_iter().zip([&self.pause_command, &self.switch_command, &self.resume_command]);
        Commands {
            commands: texts.filter_map(|(command, text)| Some((command, text.clone()?))).collect(),
            timeout: self.command_timeout.unwrap_or(DEFAULT_TIMEOUT),
        }
    }
}

/// Without the texts, which may contain passwords.
impl fmt::Debug for TrafficFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_commands().fmt(f)
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    GoDuration::parse(text).map(Duration::from).ok_or("expected a duration such as 30s or 10m")
}

pub(super) fn positive_duration(text: &str) -> Result<Duration, &'static str> {
    Some(duration(text)?).filter(|time| !time.is_zero()).ok_or("expected a duration above zero")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        app::{self, CtlInvocation},
        args::CtlCommand,
    };

    fn parse(flags: &str) -> Option<Box<CutoverArgs>> {
        match app::parse(shlex::split(&format!("cutover shop {flags}")).unwrap()) {
            CtlInvocation::Once(_, CtlCommand::Cutover(args)) => Some(args),
            _ => None,
        }
    }

    #[test]
    fn senseless_combinations_are_refused() {
        for flags in [
            "--dry-run --rehearse",
            "--dry-run --abort",
            "--status --block server",
            "--continue --max-downtime 1s",
            "--abandon --fall-back",
            "--abandon --reverse",
            "--reverse --no-reverse",
            "--yes",
            "--yes --forget",
            "--yes --reverse",
            "--yes --switch-command true",
            "--status --switch-command true",
            "--pause-command true",
            "--command-timeout 1s",
            "--max-downtime 0s",
            "--accept everything",
            "--done twice",
        ] {
            assert!(parse(flags).is_none(), "{flags}");
        }
        let all = "--accept way-back,schema --pause-command a --switch-command b --resume-command c";
        for flags in [all, &format!("{all} --dry-run"), "--fall-back --yes", "--abort --resume-command c"] {
            assert!(parse(flags).is_some(), "{flags}");
        }
    }

    #[test]
    fn a_duration_of_zero_is_not_sent_as_the_default() {
        let options = parse("--watch 0s --no-reverse").unwrap().to_options();
        assert_eq!((options.watch_ms, options.quiet_ms, options.reverse), (1, 0, Some(false)));
    }

    #[test]
    fn the_password_of_a_url_reaches_a_command() {
        let commands = parse("--switch-command='URL=http://u:hush@lb ./switch'").unwrap().traffic.to_commands();
        assert_eq!(commands.commands[&TrafficCommand::Switch], "URL=http://u:hush@lb ./switch");
    }
}

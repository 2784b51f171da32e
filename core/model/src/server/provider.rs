//! Managed database services: how to recognize them, and how their users change a setting without
//! `SET GLOBAL`.
//!
//! The provider only selects warnings and their fixes. Copy and replication must work without
//! knowing it.

use std::{collections::BTreeMap, fmt};

/// A managed MySQL or MariaDB service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provider {
    AmazonRds,
    Aurora,
    CloudSql,
    Azure,
    Aliyun,
}

impl Provider {
    /// The global variables that [`Provider::detect`] reads.
    pub const VARIABLES: [&str; 5] =
        ["aurora_version", "basedir", "version", "aad_auth_only", "rds_release_date"];

    /// Recognizes a service by its global variables, which a proxy or a DNS alias does not hide.
    pub fn detect(variables: &BTreeMap<String, String>) -> Option<Self> {
        let contains =
            |name: &str, part: &str| variables.get(name).is_some_and(|value| value.contains(part));
        let signs = [
            // Aurora also has the `basedir` of RDS.
            (Self::Aurora, variables.contains_key("aurora_version")),
            (Self::AmazonRds, contains("basedir", "/rdsdbbin/")),
            (Self::CloudSql, contains("version", "-google")),
            (Self::Azure, contains("version", "-azure") || variables.contains_key("aad_auth_only")),
            (Self::Aliyun, variables.contains_key("rds_release_date")),
        ];

        signs.into_iter().find_map(|(provider, is_found)| is_found.then_some(provider))
    }

    /// Whether it is Amazon RDS or Aurora.
    pub fn is_amazon(self) -> bool {
        matches!(self, Self::AmazonRds | Self::Aurora)
    }

    /// The instruction that sets a global variable. A command to paste comes last, after `run: `.
    pub fn set(self, name: &str, value: impl fmt::Display) -> String {
        match self {
            Self::AmazonRds => format!(
                "On {self}, set {name} to {value} in a custom DB parameter group, \
                 and reboot the instance if it shows pending-reboot."
            ),
            Self::Aurora => format!(
                "On {self}, set {name} to {value} in a custom DB cluster parameter group, \
                 and reboot the writer if it shows pending-reboot."
            ),
            // No command: `gcloud sql instances patch --database-flags` resets every flag that it
            // does not name.
            Self::CloudSql => format!(
                "On {self}, edit the instance and set the database flag {name} to {}.",
                value.to_string().to_lowercase()
            ),
            Self::Azure => format!(
                "On {self}, change the server parameter in the portal, or run: \
                 az mysql flexible-server parameter set --resource-group GROUP --server-name \
                 SERVER --name {name} --value {value}"
            ),
            Self::Aliyun => {
                format!("On {self}, set {name} to {value} on the instance's Parameters page.")
            }
        }
    }

    /// The instruction for a server whose `log_bin` is off.
    pub(super) fn enable_binlog(self) -> String {
        let step = match self {
            Self::AmazonRds => {
                "automated backups enable the binlog. To turn them on, which restarts the \
                 instance, run: aws rds modify-db-instance --db-instance-identifier INSTANCE \
                 --backup-retention-period 1 --apply-immediately"
            }
            Self::Aurora => {
                "connect to the cluster endpoint, because readers have no binlog. \
                 If it is off there, set binlog_format to ROW in a custom DB cluster parameter \
                 group, and reboot the writer."
            }
            Self::CloudSql => {
                "point-in-time recovery enables the binlog, and requires automated backups. \
                 To turn it on, which restarts the instance, run: gcloud sql instances patch \
                 INSTANCE --enable-bin-log"
            }
            Self::Azure | Self::Aliyun => {
                "connect to the primary server, whose binlog is always on."
            }
        };

        format!("On {self}, {step}")
    }

    /// The instruction for a source that has `enable-gtid`, but no GTIDs.
    pub(super) fn enable_gtids(self) -> String {
        let step = match self {
            Self::AmazonRds => {
                "set gtid-mode and enforce_gtid_consistency to ON in the DB parameter group, \
                 and reboot"
            }
            Self::Aurora => {
                "set gtid-mode and enforce_gtid_consistency to ON in the DB cluster parameter \
                 group, and reboot"
            }
            Self::Azure => {
                "set the server parameter enforce_gtid_consistency to ON, \
                 and then gtid_mode to OFF_PERMISSIVE, ON_PERMISSIVE and ON in turn"
            }
            Self::CloudSql | Self::Aliyun => {
                "connect to a primary instance with a binlog, which has GTIDs"
            }
        };

        format!("On {self}, {step}. Or set `enable-gtid: false` in the source file.")
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AmazonRds => "Amazon RDS",
            Self::Aurora => "Amazon Aurora",
            Self::CloudSql => "Cloud SQL",
            Self::Azure => "Azure Database for MySQL",
            Self::Aliyun => "Alibaba Cloud RDS",
        })
    }
}

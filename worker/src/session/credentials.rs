//! Tells the leader about refused passwords and this worker's certificates, whenever they change.
//!
//! Masters and workers share the refusals, so that their periodic logins do not lock the account.

use std::time::Duration;

use dm_mysql::connector::background;
use dm_proto::{
    pb::Credentials,
    session::{WorkerMessage, worker_message::Body},
};
use dm_runtime::tls::CertificateSource;
use tokio::{sync::mpsc, time::timeout};

/// The interval of the check for changes. A refusal is sent at once, before other masters and
/// workers try the password.
const PERIOD: Duration = Duration::from_secs(1);

/// Reports on one gRPC stream to the leader, until the future is dropped.
pub(super) async fn report(
    certificates: CertificateSource,
    outbox: mpsc::WeakSender<WorkerMessage>,
) -> ! {
    let mut refusals = background::Changes::subscribe();
    let mut sent = Credentials::default();

    loop {
        let _unchanged = timeout(PERIOD, refusals.changed()).await;
        let present = Credentials {
            refusals: background::export().into(),
            withheld: background::withheld().into_iter().collect(),
            certificates: certificates.current().encode().into(),
        };
        if present == sent {
            continue;
        }

        let message = WorkerMessage { body: Some(Body::Credentials(present.clone())) };
        if outbox.upgrade().is_some_and(|outbox| outbox.try_send(message).is_ok()) {
            sent = present;
        }
    }
}

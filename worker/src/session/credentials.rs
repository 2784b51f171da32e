//! Tells the leader about refused passwords and this worker's certificates, whenever they change.

use std::{convert::Infallible, time::Duration};

use dm_mysql::connector::background;
use dm_proto::{
    pb::Credentials,
    session::{WorkerMessage, worker_message::Body},
};
use dm_runtime::tls::CertificateSource;
use tokio::{sync::mpsc, time::timeout};

/// A refusal is sent at once, before other members try the password.
const PERIOD: Duration = Duration::from_secs(1);

/// Serves one stream, until it is dropped.
pub(super) async fn report(
    certificates: CertificateSource,
    outbox: mpsc::WeakSender<WorkerMessage>,
) -> Infallible {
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

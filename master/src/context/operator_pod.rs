//! Recognizes a pod of TiDB Operator 1.x, and lists the host names of its services.

/// The pod in which TiDB Operator runs this master.
#[derive(Debug, Clone)]
pub struct Pod {
    /// `<cluster>-dm-master`.
    service: String,
    namespace: String,
}

impl Pod {
    /// Recognizes the pod by the variables that the operator sets for its start script.
    pub(crate) fn from_env() -> Option<Self> {
        let peers = std::env::var("PEER_SERVICE_NAME").ok()?;
        let service =
            peers.strip_suffix("-peer").filter(|service| service.ends_with("-dm-master"))?;
        Some(Self { service: service.to_owned(), namespace: std::env::var("NAMESPACE").ok()? })
    }

    /// The names under which a request with this `Accept-Encoding` may reach the master `name`.
    ///
    /// The operator uses names that end with the namespace. That may be a public top-level domain,
    /// such as `dm`, where an attacker can register them for DNS rebinding. So these names need the
    /// bare `gzip` that Go's client sends: browsers send other values, and a page cannot set the
    /// header (Fetch standard, "forbidden request-header").
    pub(crate) fn hosts(&self, name: &str, accept_encoding: Option<&str>) -> Vec<String> {
        let Self { service, namespace } = self;
        let mut hosts = vec![service.clone()];
        for host in [format!("{service}.{namespace}"), format!("{name}.{service}-peer.{namespace}")]
        {
            hosts.extend([format!("{host}.svc"), format!("{host}.svc.cluster.local")]);
            hosts.extend((accept_encoding == Some("gzip")).then_some(host));
        }

        hosts
    }
}

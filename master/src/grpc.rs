//! The gRPC services of a master. Any master accepts any request; the leader carries it out.
//!
//! Without a leader a request is refused with an error code, except reads of status: these are
//! answered from this master's own state, with a note. When a handler refuses something, the
//! response has DM's text with its code.
//!
//! The macros at the end are the bodies of the methods that `commands.rs` lists. A request passes
//! two checks: the caller's role (`admit`, `require`), and admission control, which gives it an
//! admission slot. A command runs in the lane of its class.

pub(crate) mod audit;
pub(crate) mod encoded;
mod forwarded_command;
pub(crate) mod links;
mod member_config;
mod meta;
mod proxy;
mod response;
mod route_check;
mod session;

use std::{sync::Arc, time::Duration};

use axum::response::IntoResponse;
use dm_proto::{
    meta::{meta_client::MetaClient, meta_server::MetaServer},
    pb::{
        audit_log_server::AuditLogServer, links_server::LinksServer, master_client::MasterClient,
        master_server::MasterServer, route_check_server::RouteCheckServer,
    },
    proxy::proxies_server::ProxiesServer,
    session::session_server::SessionServer,
};
use dm_runtime::serve;
use prost::Message;
use tonic::{Response, Status, metadata::MetadataMap, service::Routes, transport::Channel};

use crate::{
    api::StateView,
    authorization::{Caller, Rpc},
    context::{Context, admission::Slot},
    error::Error,
    forward::{self, LEADER_WAIT, RequestRoute, marked},
    leader_state::LeaderState,
};

/// The largest request. Configurations are stored in the log, whose entries have the same limit.
pub(crate) const MAX_REQUEST_BYTES: usize = 1 << 20;

/// All services of a master as one router.
pub(crate) fn routes(context: &Context) -> axum::Router {
    let service = ApiService { context: context.clone() };
    let master = MasterServer::new(service.clone())
        .max_decoding_message_size(2 * MAX_REQUEST_BYTES)
        .max_encoding_message_size(dm_proto::MAX_ANSWER_BYTES);
    let meta = MetaServer::new(service.clone()).max_decoding_message_size(2 * MAX_REQUEST_BYTES);

    let audit = AuditLogServer::new(service.clone());
    let links = LinksServer::new(service.clone());
    let route_check = RouteCheckServer::new(service.clone());
    let proxies =
        ProxiesServer::new(service.clone()).max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES);
    let session = SessionServer::new(service)
        .max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES)
        .max_encoding_message_size(dm_proto::MAX_MESSAGE_BYTES);

    Routes::new(master)
        .add_service(meta)
        .add_service(audit)
        .add_service(links)
        .add_service(route_check)
        .add_service(session)
        .add_service(proxies)
        .into_axum_router()
        .route_layer(axum::middleware::from_fn(only_grpc))
}

/// tonic accepts any content type, including those that a web page may send to another site.
async fn only_grpc(
    request: axum::extract::Request,
    next: axum::middleware::Next,
) -> axum::response::Response {
    if serve::is_grpc(&request) { next.run(request).await } else { nobody_answers(request).await }
}

/// Answers requests for unknown services. gRPC has a code for this, which its clients understand.
pub(crate) async fn nobody_answers(request: axum::extract::Request) -> axum::response::Response {
    if serve::is_grpc(&request) {
        return Status::unimplemented("this dm-master does not know the service").into_http();
    }
    serve::no_such_path(request.method().clone(), request.uri().clone()).await.into_response()
}

/// How long a reading request tries to reach a leader, before this master answers from what it
/// knows by itself. A leader that is reachable may take longer.
const READ_LIMIT: Duration = Duration::from_millis(600);

#[derive(Clone)]
pub(crate) struct ApiService {
    pub(crate) context: Context,
}

/// How a reading request will be answered.
enum StateLookup<T> {
    /// This master leads, and has admitted the request.
    View(StateView, Slot),
    /// The leader has answered.
    Answer(Result<Response<T>, Status>),
    /// No leader can be reached, so this master answers from its own state.
    Unreachable,
}

pub(crate) fn check_size(request: &impl Message) -> Result<(), Status> {
    let n_bytes = request.encoded_len();
    if n_bytes > MAX_REQUEST_BYTES {
        return Err(Error::RequestTooLarge { n_bytes, max_bytes: MAX_REQUEST_BYTES }.into());
    }
    Ok(())
}

/// The leader does not answer, or does not lead any more.
fn is_unreachable(status: &Status) -> bool {
    matches!(status.code(), tonic::Code::Unavailable | tonic::Code::FailedPrecondition)
}

fn no_leader() -> Status {
    Error::NoLeader { waited_ms: u64::try_from(LEADER_WAIT.as_millis()).unwrap_or(u64::MAX) }.into()
}

impl ApiService {
    /// The first step of every request: whether this caller may ask for this.
    pub(crate) fn admit(&self, extensions: &tonic::Extensions, rpc: Rpc) -> Result<(), Status> {
        Ok(Caller::of(extensions).require(&self.context, rpc)?)
    }

    pub(crate) async fn route(&self, metadata: &MetadataMap) -> Result<RequestRoute, Status> {
        forward::route(&self.context, forward::was_forwarded(metadata)).await.map_err(Status::from)
    }

    pub(crate) fn master_at(&self, addr: &str) -> Result<MasterClient<Channel>, Status> {
        let channel = self.context.channel(addr)?;
        Ok(MasterClient::new(channel).max_decoding_message_size(dm_proto::MAX_ANSWER_BYTES))
    }

    pub(crate) fn meta_at(&self, addr: &str) -> Result<MetaClient<Channel>, Status> {
        Ok(MetaClient::new(self.context.channel(addr)?))
    }

    /// The state after a linearizable read, or this master's local state if that read fails.
    async fn fresh(&self, leading: Arc<LeaderState>) -> StateView {
        match leading.read().await {
            Ok(state) => StateView::Fresh { state, leading },
            Err(_) => self.stale(dm_runtime::clock::wall()),
        }
    }

    /// Returns when Raft has no contact with a leader, but not before [`READ_LIMIT`]. Raft has its
    /// own threads, so a leader that is merely busy with requests stays in contact.
    async fn contact_lost(&self) {
        tokio::time::sleep(READ_LIMIT).await;
        while self.context.cluster.node().has_recent_contact(READ_LIMIT) {
            forward::pause(&self.context).await;
        }
    }

    /// What this master knows by itself, when nobody else answers.
    fn stale(&self, since: dm_model::UnixMillis) -> StateView {
        let note = format!(
            "no leader can be reached since {} ago: this is what {} knew then, it may be stale",
            dm_model::human::millis(dm_runtime::clock::wall().0.saturating_sub(since.0).max(0)),
            self.context.name
        );
        let leading = self.context.leading.borrow().clone();
        StateView::Stale { state: self.context.cluster.local(), note, leading }
    }
}

/// A request that changes something, or exports secrets: it runs on the leader and is audited.
macro_rules! write {
    ($($argument:tt)*) => { on_leader!(true, $($argument)*) };
}

/// A request that only reads, but needs the leader.
macro_rules! query {
    ($($argument:tt)*) => { on_leader!(false, $($argument)*) };
}

/// The request is carried out by the leader or not at all. If it was forwarded and was certainly
/// not carried out, because that leader is gone or does not lead any more, it is sent to the next
/// leader.
///
/// `$name` is the method's name in the proto file, and `$method` its name in Rust.
macro_rules! on_leader {
    (
        $is_audited:literal,
        $self:ident,
        $request:ident,
        $rpc:expr,
        $name:ident,
        $method:ident,
        $handler:path
    ) => {{
        let (metadata, extensions, request) = $request.into_parts();
        let caller = Caller::of(&extensions);
        let method = stringify!($method);
        if $is_audited {
            audit::admit(&$self.context, &caller, $rpc, method, &request)?;
        } else {
            caller.require(&$self.context, $rpc)?;
        }
        check_size(&request)?;
        // Counts the command as unanswered until this call returns.
        let _unanswered = $self.context.commands.accept();
        let mut retries = ForwardRetries::new(&metadata);
        loop {
            match $self.route(&metadata).await? {
                RequestRoute::Here(leading) => {
                    let admitted = leading
                        .cancel
                        .run_until_cancelled($self.context.admission.command($rpc.name))
                        .await;
                    // the leadership has ended during the wait, so the request is routed again
                    let Some(slot) = admitted.transpose()? else { continue };
                    let Some(executing) = $self.context.commands.execute() else {
                        // This leader is shutting down, and is about to transfer its leadership.
                        drop(slot);
                        forward::pause(&$self.context).await;
                        continue;
                    };
                    // this master may have caught up with newer rules while it became the leader
                    caller.require(&$self.context, $rpc)?;
                    let context = $self.context.clone();
                    // The handler fills in `blank`. `advised` adds to an error the name of another
                    // master, if only that one reaches a database which the command needs.
                    let blank = request.blank_response(&context.name);
                    let work = async move {
                        let _executing = executing;
                        if !$is_audited {
                            let handler = Box::pin($handler(&context, &leading, request));
                            return respond(blank, advised(&context, handler).await);
                        }
                        let audit = match Audit::begin(&context, &caller, method, &request).await {
                            Ok(audit) => audit,
                            Err(error) => return respond(blank, Err(error.into())),
                        };
                        let handler = Box::pin($handler(&context, &leading, request));
                        let response = respond(blank, advised(&context, handler).await);
                        audit.finish(&context, audit::outcome(method, response.get_ref())).await;
                        response
                    };
                    // `work` runs in a Tokio task of its own, so that it is completed even if the
                    // client disconnects.
                    let response = {
                        let _entered = $self.context.lanes.of_command($rpc.name).enter();
                        $self.context.tasks.complete(method, slot.hold(work))
                    };
                    return response
                        .await
                        .map_err(|error| Error::Fatal { reason: error.to_string() }.into());
                }
                RequestRoute::There(leader) => {
                    let request = marked(&$self.context, &caller, request.encode_to_vec());
                    let method = stringify!($name);
                    match forwarded_command::call(&$self.context, &leader, method, request).await {
                        Err(status)
                            if forward::is_not_done(&status)
                                && retries.once_more(&$self.context).await => {}
                        answer => return answer,
                    }
                }
                RequestRoute::Nowhere => {
                    // Only a request that has lost its leader waits for an election. Any other
                    // fails now, after the wait in `route`.
                    if !retries.has_seen_a_leader_die() || !retries.once_more(&$self.context).await
                    {
                        return Err(no_leader());
                    }
                }
            }
        }
    }};
}

/// A reading request is answered by the leader, or by the next leader when it is gone, or by this
/// master when nobody leads.
macro_rules! read {
    ($self:ident, $request:ident, $rpc:expr, $name:ident, $method:ident, $handler:path) => {{
        let (metadata, extensions, request) = $request.into_parts();
        $self.admit(&extensions, $rpc)?;
        check_size(&request)?;
        let asked = dm_runtime::clock::wall();
        let look_up = async {
            let mut failing_since: Option<tokio::time::Instant> = None;
            loop {
                match $self.route(&metadata).await? {
                    RequestRoute::Here(leading) => {
                        let slot = $self.context.admission.read($rpc.name).await?;
                        return Ok::<_, Status>(StateLookup::View(
                            $self.fresh(leading).await,
                            slot,
                        ));
                    }
                    RequestRoute::There(leader) => {
                        let channel = $self.context.channel(&leader.api_addr)?;
                        let request = marked(
                            &$self.context,
                            &Caller::of(&extensions),
                            request.encode_to_vec(),
                        );
                        match encoded::call(channel, stringify!($name), request).await {
                            Err(status) if is_unreachable(&status) => {
                                forward::pause(&$self.context).await
                            }
                            answer => return Ok(StateLookup::Answer(answer)),
                        }
                        // Raft may be in contact although the leader's client port cannot be
                        // reached.
                        if failing_since.get_or_insert_with(tokio::time::Instant::now).elapsed()
                            >= READ_LIMIT
                        {
                            return Ok(StateLookup::Unreachable);
                        }
                    }
                    RequestRoute::Nowhere => return Ok(StateLookup::Unreachable),
                }
            }
        };
        let found = tokio::select! {
            biased;
            found = look_up => found?,
            () = $self.contact_lost() => StateLookup::Unreachable,
        };
        let (view, _slot) = match found {
            StateLookup::View(view, slot) => (view, slot),
            StateLookup::Answer(answer) => return answer,
            StateLookup::Unreachable => {
                let since = asked
                    .min(forward::leaderless_since(&$self.context.cluster.leadership().borrow()));
                let slot = $self.context.admission.read($rpc.name).await?;
                ($self.stale(since), slot)
            }
        };
        // the view may be newer than the rules that admitted the caller
        $self.admit(&extensions, $rpc)?;
        Ok(respond(
            request.blank_response(&$self.context.name),
            $handler(&$self.context, &view, request),
        ))
    }};
}

// below the macros that it uses
mod commands;

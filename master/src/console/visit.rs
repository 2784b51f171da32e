//! One request to the web console (`visit` in the handlers), with its caller and URL.
//!
//! A `Frame` is what every page needs besides its own content: the user, the banners, and which
//! buttons the caller's role allows.

use std::sync::Arc;

use axum::{
    extract::FromRequestParts,
    http::request::Parts,
    response::{Html, IntoResponse, Redirect, Response},
};
use dm_proto::pb::{self, master_server::Master};
use dm_runtime::clock;
use dm_web::{
    action::{Outcome, Request},
    frame::{Frame, User},
    page::{self, cluster::Members},
    url::Url,
};

use super::{failure::Failure, state::Console};
use crate::{
    authorization::{Caller, Rpc, login},
    context::Context,
    grpc::ApiService,
};

/// The extractor that every handler takes.
#[derive(Clone)]
pub(super) struct ConsoleRequest {
    pub(super) console: Arc<Console>,
    pub(super) caller: Caller,
    pub(super) url: Url,
}

impl FromRequestParts<Arc<Console>> for ConsoleRequest {
    type Rejection = !;

    async fn from_request_parts(head: &mut Parts, console: &Arc<Console>) -> Result<Self, !> {
        let url =
            head.uri.path_and_query().and_then(|it| Url::parse(it.as_str())).unwrap_or_default();
        Ok(Self { console: Arc::clone(console), caller: Caller::of(&head.extensions), url })
    }
}

impl ConsoleRequest {
    pub(super) fn api(&self) -> &ApiService {
        &self.console.api
    }

    pub(super) fn context(&self) -> &Context {
        &self.console.api.context
    }

    pub(super) fn frame(&self) -> Frame {
        let context = self.context();
        let caller = self.caller.clone();
        let user = |name: &str| User {
            name: name.to_owned(),
            role: caller.role().map(|role| role.to_string()).unwrap_or_default(),
            has_session: caller.has_session(),
        };

        Frame {
            url: self.url.clone(),
            now_ms: clock::wall().0,
            master: context.name.to_string(),
            user: caller.name().map(user),
            warning: login::warning(context),
            leaderless_since_ms: context
                .cluster
                .leader()
                .is_none()
                .then(|| self.console.confirmed_ms()),
            may_migrate: caller.may(Rpc::OperateSource),
            allows: Box::new(move |request| caller.may(rpc_of(request))),
        }
    }

    /// The frame for a successful read, whose `msg` is empty only if the leader has answered.
    pub(super) fn frame_after(&self, msg: &str) -> Frame {
        Frame {
            leaderless_since_ms: (!msg.is_empty()).then(|| self.console.confirmed_ms()),
            ..self.frame()
        }
    }

    /// The result of a handler, or the page for its failure.
    pub(super) fn respond(&self, result: Result<impl IntoResponse, Failure>) -> Response {
        result.map(IntoResponse::into_response).unwrap_or_else(|Failure { status, text }| {
            let page =
                page::failure(&self.frame(), status.canonical_reason().unwrap_or_default(), &text);
            (status, Html(page)).into_response()
        })
    }

    pub(super) async fn status(&self, task: &str) -> Result<pb::QueryStatusListResponse, Failure> {
        self.console.status(&self.caller, task).await
    }

    pub(super) async fn members(&self) -> Result<Members, Failure> {
        self.members_named(Vec::new()).await
    }

    /// No `names` stand for all members.
    pub(super) async fn members_named(&self, names: Vec<String>) -> Result<Members, Failure> {
        let request = pb::ListMemberRequest {
            names,
            leader: true,
            master: true,
            worker: true,
            why: true,
            ..Default::default()
        };
        Ok(self.api().list_member(self.caller.request(request)).await?.into_inner().into())
    }
}

/// 303 See Other.
pub(super) fn redirect(url: &Url) -> Response {
    Redirect::to(&url.to_string()).into_response()
}

// Each line of the invocation below has a variant of `Request`, the `Rpc` whose role it needs, and
// the gRPC method that executes it.
macro_rules! requests {
    ($($variant:ident $rpc:ident $method:ident;)*) => {
        fn rpc_of(request: &Request) -> Rpc {
            match request {
                $(Request::$variant(_) => Rpc::$rpc,)*
                Request::Prepare(_) => Rpc::Prepare,
                Request::CheckCutover(_) => Rpc::CheckCutover,
            }
        }

        impl ConsoleRequest {
            /// Sends a request of `action` to the API. The answer to a dry run is kept for the
            /// Cutover tab.
            pub(super) async fn send(
                &self,
                action: &dm_web::action::Action,
                request: Request
            ) -> Result<Outcome, Failure> {
                Ok(
                    match request {
                        $(
                            Request::$variant(it) => self.api().$method(
                                self.caller.request(it)
                            ).await?.into_inner().into(),
                        )*
                        Request::Prepare(it) => {
                            let was_applied = !it.dry_run;
                            let response =
                                self.api().prepare(self.caller.request(it)).await?.into_inner();
                            Outcome::of_preparation(response, was_applied)
                        }
                        Request::CheckCutover(it) => {
                            let response = self
                                .api()
                                .check_cutover(self.caller.request(it))
                                .await?
                                .into_inner();
                            let outcome = Outcome::new(response.result, response.msg.clone());
                            self.console.dry_runs.record(action, response);
                            outcome
                        }
                    }
                )
            }
        }
    };
}

requests! {
    OperateTask            OperateTask            operate_task;
    Throttle               Throttle               throttle;
    HandleError            HandleError            handle_error;
    ShowRefusedRows        ShowRefusedRows        show_refused_rows;
    OperateSchema          OperateSchema          operate_schema;
    OperateTable           OperateTable           operate_table;
    UnlockDdlLock          UnlockDDLLock          unlock_ddl_lock;
    StartValidation        StartValidation        start_validation;
    RepairValidation       RepairValidation       repair_validation;
    OperateValidationError OperateValidationError operate_validation_error;
    CheckStatements        CheckStatements        check_statements;
    Mirror                 Mirror                 mirror;
    StartCutover           StartCutover           start_cutover;
    OperateCutover         OperateCutover         operate_cutover;
    Rollback               Rollback               rollback;
    TransferLeader         TransferLeader         transfer_leader;
    DrainWorker            DrainWorker            drain_worker;
    TransferSource         TransferSource         transfer_source;
    OperateSource          OperateSource          operate_source;
    OfflineMember          OfflineMember          offline_member;
}

//! All requests of dmctl, with one row for each. The row says who may ask, whether only the leader
//! or any master answers, and which function handles it. A new command needs its messages in
//! `dm.proto`, a handler, a row here, and its `DmResponse`.
//!
//! A row's kind is the macro of `grpc.rs` that serves it:
//!
//! - `write`: runs only on the leader, and is audited. This includes reads that export secrets.
//! - `query`: runs only on the leader, and is not audited.
//! - `read`: runs on the leader, or on this master's possibly stale state if no leader answers.

use dm_access::audit::Outcome;
use dm_proto::{cached_status, pb};
use futures::{StreamExt, future::BoxFuture, stream};
use prost::Message;
use tonic::{Request, Response, Status};

use super::{
    ApiService, READ_LIMIT, StateLookup,
    audit::{self, Audit},
    check_size, encoded, forwarded_command, is_unreachable, marked, member_config, no_leader,
    response::{DmRequest, respond},
    route_check::advised,
};
use crate::{
    api::{
        access, backup, binlog, binlog_schema, config,
        locks::{self, unlock},
        member::{self, leader},
        objects, placement, source, status, table,
        task::{self, refused_rows, start_task, update_task},
        validation,
    },
    authorization::{Caller, Role, Rpc},
    cutover::{requests as cutover, rollback, statements},
    error::Error,
    forward::{self, ForwardRetries, RequestRoute},
};

type BackupStream = stream::BoxStream<'static, Result<pb::BackupChunk, Status>>;

macro_rules! commands {
    (
        $(
            $rpc:ident $role:ident $kind:ident
            $method:ident($request:ident) -> $response:ident = $handler:path;
        )*
        @others { $($other:ident $other_role:ident;)* }
        @by_hand { $($by_hand:tt)* }
    ) => {
        /// Everything that can be asked of a master.
        #[allow(non_upper_case_globals, reason = "they are named as the requests are")]
        impl Rpc {
            $(pub const $rpc: Self = Self { name: stringify!($rpc), role: Role::$role };)*
            $(pub const $other: Self = Self { name: stringify!($other), role: Role::$other_role };)*
        }

        #[tonic::async_trait]
        impl pb::master_server::Master for ApiService {
            $(
                async fn $method(
                    &self,
                    request: Request<pb::$request>,
                ) -> Result<Response<pb::$response>, Status> {
                    $method(self, request).await
                }
            )*

            $($by_hand)*
        }

        // The methods of `async_trait` have lifetime bounds, under which rustc proves anew for each
        // method that its whole call graph is `Send`. Functions without bounds share that work.
        $(
            fn $method(
                api: &ApiService,
                request: Request<pb::$request>,
            ) -> BoxFuture<'_, Result<Response<pb::$response>, Status>> {
                Box::pin(async move { $kind!(api, request, Rpc::$rpc, $rpc, $method, $handler) })
            }
        )*
    };
}

/// The status from the workers' reports. For a user's question about one task, the workers then
/// confirm each `synced`. For a forwarded request, the master that has sent it does that.
fn confirmed_status(
    api: &ApiService,
    request: Request<pb::QueryStatusListRequest>,
) -> BoxFuture<'_, Result<Response<pb::QueryStatusListResponse>, Status>> {
    let (metadata, extensions, message) = request.into_parts();
    let is_cached = message.name.is_empty()
        || cached_status::is_allowed(&metadata)
        || forward::was_forwarded(&metadata);
    let read = move || {
        reported_status(
            api,
            Request::from_parts(metadata.clone(), extensions.clone(), message.clone()),
        )
    };

    Box::pin(async move {
        let mut response = read().await?;
        if !is_cached {
            let later = async { Ok(read().await?.into_inner()) };
            status::confirmation::confirm(&api.context, response.get_mut(), later).await?;
        }
        Ok(response)
    })
}

fn reported_status(
    api: &ApiService,
    request: Request<pb::QueryStatusListRequest>,
) -> BoxFuture<'_, Result<Response<pb::QueryStatusListResponse>, Status>> {
    Box::pin(async move {
        read!(api, request, Rpc::QueryStatus, QueryStatus, query_status, status::query)
    })
}

commands! {
    // Rpc         Role     kind  method(Request) -> Response = handler;
    StartTask      Operator write start_task(StartTaskRequest) -> StartTaskResponse
        = start_task::start;
    UpdateTask     Operator write update_task(UpdateTaskRequest) -> UpdateTaskResponse
        = update_task::update;
    Throttle       Operator write throttle(ThrottleRequest) -> ThrottleResponse
        = task::throttle::set;
    OperateTask    Operator write operate_task(OperateTaskRequest) -> OperateTaskResponse
        = task::relapse::operate;
    CheckTask      Operator query check_task(CheckTaskRequest) -> CheckTaskResponse
        = start_task::check;
    CheckProgress  Viewer   read  check_progress(CheckProgressRequest) -> CheckProgressResponse
        = start_task::progress;
    OfflineMember  Admin    write offline_member(OfflineMemberRequest) -> OfflineMemberResponse
        = member::offline;
    ListMember     Viewer   read  list_member(ListMemberRequest) -> ListMemberResponse
        = member::list;
    ListConfigs    Admin    write list_configs(ListConfigsRequest) -> ListConfigsResponse
        = config::list;
    ChangeAccess   Admin    write change_access(ChangeAccessRequest) -> ChangeAccessResponse
        = access::change;
    ListAccess     Admin    read  list_access(ListAccessRequest) -> ListAccessResponse
        = access::list;
    ListAudit      Viewer   read  list_audit(ListAuditRequest) -> ListAuditResponse
        = access::audit;
    HandleError    Operator write handle_error(HandleErrorRequest) -> HandleErrorResponse
        = binlog::handle;
    ShowRefusedRows Operator query show_refused_rows(ShowRefusedRowsRequest)
        -> ShowRefusedRowsResponse = refused_rows::show;
    OperateSchema  Operator write operate_schema(OperateSchemaRequest) -> OperateSchemaResponse
        = binlog_schema::operate;
    TransferLeader Admin    write transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse
        = leader::transfer;
    GetInventory   Viewer   query get_inventory(GetInventoryRequest) -> GetInventoryResponse
        = leader::inventory::get;
    DrainWorker    Operator write drain_worker(DrainWorkerRequest) -> DrainWorkerResponse
        = placement::drain;
    TransferSource Operator write transfer_source(TransferSourceRequest) -> TransferSourceResponse
        = placement::transfer;
    OperateRelay   Admin    write operate_relay(OperateRelayRequest) -> OperateRelayResponse
        = source::relay::switch;
    OperateWorkerRelayTask Operator write operate_worker_relay_task(OperateWorkerRelayRequest)
        -> OperateWorkerRelayResponse = source::relay::operate;
    PurgeWorkerRelay Operator write purge_worker_relay(PurgeWorkerRelayRequest)
        -> PurgeWorkerRelayResponse = source::relay::purge;
    Rebalance      Operator write rebalance(RebalanceRequest) -> RebalanceResponse
        = placement::rebalance;
    ShowDDLLocks   Viewer   read  show_ddl_locks(ShowDdlLocksRequest) -> ShowDdlLocksResponse
        = locks::show;
    UnlockDDLLock  Operator write unlock_ddl_lock(UnlockDdlLockRequest) -> UnlockDdlLockResponse
        = unlock::unlock;
    OperateTable   Operator write operate_table(OperateTableRequest) -> OperateTableResponse
        = table::operate;
    Explain        Viewer   read  explain(ExplainRequest) -> ExplainResponse
        = status::explain::list;
    GetTimeline    Viewer   read  get_timeline(GetTimelineRequest) -> GetTimelineResponse
        = status::timeline::get;
    GetShardGrid   Viewer   read  get_shard_grid(GetShardGridRequest) -> GetShardGridResponse
        = locks::grid::get;
    ListCopyProgress Viewer query list_copy_progress(ListCopyProgressRequest)
        -> ListCopyProgressResponse = status::copy_progress::list;

    // differences, repairs and the report contain row values, so viewers get only the status
    StartValidation Operator write start_validation(StartValidationRequest)
        -> StartValidationResponse = validation::control::start;
    StopValidation Operator write stop_validation(StopValidationRequest) -> StopValidationResponse
        = validation::control::stop;
    UpdateValidation Operator write update_validation(UpdateValidationRequest)
        -> UpdateValidationResponse = validation::control::update;
    GetValidationStatus Viewer query get_validation_status(GetValidationStatusRequest)
        -> GetValidationStatusResponse = validation::status;
    GetValidationError Operator query get_validation_error(GetValidationErrorRequest)
        -> GetValidationErrorResponse = validation::differences::show;
    OperateValidationError Operator write operate_validation_error(OperateValidationErrorRequest)
        -> OperateValidationErrorResponse = validation::differences::operate;
    RepairValidation Operator write repair_validation(RepairValidationRequest)
        -> RepairValidationResponse = validation::differences::repair;
    ValidationReport Operator query validation_report(ValidationReportRequest)
        -> ValidationReportResponse = validation::report::create;

    CheckStatements Operator write check_statements(CheckStatementsRequest)
        -> StatementCheckResponse = statements::check;
    Mirror Operator write mirror(MirrorRequest) -> MirrorResponse = statements::mirror::operate;

    // scripts contain password hashes, so viewers get only the status
    Prepare Admin write prepare(PrepareRequest) -> PrepareResponse = cutover::prepare;
    CheckCutover Admin write check_cutover(CheckCutoverRequest) -> CheckCutoverResponse
        = cutover::check;
    StartCutover Admin write start_cutover(StartCutoverRequest) -> CutoverResponse = cutover::start;
    CheckRollback Admin write check_rollback(CheckRollbackRequest) -> CheckCutoverResponse
        = rollback::check;
    Rollback Admin write rollback(RollbackRequest) -> CutoverResponse = rollback::start;
    OperateCutover Admin write operate_cutover(OperateCutoverRequest) -> CutoverResponse
        = cutover::operate;
    FollowCutover Admin write follow_cutover(FollowCutoverRequest) -> CutoverResponse
        = audit::scripts::follow;
    ListCutovers Viewer read list_cutovers(ListCutoversRequest) -> ListCutoversResponse
        = cutover::list;

    // the HTTP API
    GetObjects Viewer query get_objects(GetObjectsRequest) -> ObjectsResponse = objects::get;
    PutTopology Admin write put_topology(PutTopologyRequest) -> ObjectsResponse
        = objects::put_topology;
    PutSource Admin write put_source(PutSourceRequest) -> ObjectsResponse = objects::sources::put;
    EnableSource Operator write enable_source(EnableSourceRequest) -> ObjectsResponse
        = objects::sources::enable;
    ListSourceTables Operator query list_source_tables(ListSourceTablesRequest) -> ObjectsResponse
        = objects::sources::tables;
    PutTask Operator write put_task(PutTaskRequest) -> ObjectsResponse = objects::tasks::put;
    LaunchTask Operator write launch_task(LaunchTaskRequest) -> ObjectsResponse
        = task::lifecycle::launch;
    DeleteTask Operator write delete_task(DeleteTaskRequest) -> ObjectsResponse
        = task::lifecycle::delete;
    ListMigrateTargets Viewer query list_migrate_targets(ListMigrateTargetsRequest)
        -> ObjectsResponse = objects::tasks::targets;
    OperateTemplate Operator write operate_template(OperateTemplateRequest) -> ObjectsResponse
        = objects::templates::operate;
    GetSubTaskCfg Viewer read get_sub_task_cfg(GetSubTaskCfgRequest) -> GetSubTaskCfgResponse
        = objects::tasks::subtask_configs;

    // requests that are written by hand below, and those of other services
    @others {
        QueryStatus   Viewer;
        OperateSource Admin;
        GetCfg        Viewer;
        GetDiagnostics Operator;
        ShowSource    Viewer;
        OperateLeader Admin;
        // statements contain row values, so viewers get only the causes
        GetStatementCheck Viewer;
        GetMirror Viewer;
        ShowStatements Operator;
        // a backup contains passwords, and encrypting gives pairs of plain text and cipher text
        Encrypt       Admin;
        Backup        Admin;
        MetaPut       Admin;
        MetaCas       Admin;
        MetaGet       Admin;
        Attach        Worker;
        AskLock       Worker;
        AttachProxy   Proxy;
    }

    @by_hand {
        async fn query_status(
            &self,
            request: Request<pb::QueryStatusListRequest>,
        ) -> Result<Response<pb::QueryStatusListResponse>, Status> {
            confirmed_status(self, request).await
        }

        async fn operate_source(
            &self,
            request: Request<pb::OperateSourceRequest>,
        ) -> Result<Response<pb::OperateSourceResponse>, Status> {
            if request.get_ref().op() == pb::SourceOp::ShowSource {
                return read!(
                    self,
                    request,
                    Rpc::ShowSource,
                    OperateSource,
                    operate_source,
                    source::show
                );
            }

            write!(
                self,
                request,
                Rpc::OperateSource,
                OperateSource,
                operate_source,
                source::operate
            )
        }

        async fn get_cfg(
            &self,
            request: Request<pb::GetCfgRequest>
        ) -> Result<Response<pb::GetCfgResponse>, Status> {
            if matches!(
                request.get_ref().r#type(),
                pb::CfgType::MasterType | pb::CfgType::WorkerType
            ) {
                // The named member has its own settings, so this request needs no leader.
                self.admit(request.extensions(), Rpc::GetCfg)?;
                return Ok(
                    respond(pb::GetCfgResponse::default(), member_config::get(self, request).await)
                );
            }
            read!(self, request, Rpc::GetCfg, GetCfg, get_cfg, config::get)
        }

        async fn get_statement_check(
            &self,
            request: Request<pb::GetStatementCheckRequest>,
        ) -> Result<Response<pb::StatementCheckResponse>, Status> {
            let rpc = if request.get_ref().with_statements { Rpc::ShowStatements }
                else { Rpc::GetStatementCheck };
            read!(self, request, rpc, GetStatementCheck, get_statement_check, statements::get)
        }

        async fn get_mirror(
            &self,
            request: Request<pb::GetMirrorRequest>
        ) -> Result<Response<pb::MirrorResponse>, Status> {
            let rpc = if request.get_ref().with_statements { Rpc::ShowStatements }
                else { Rpc::GetMirror };
            read!(self, request, rpc, GetMirror, get_mirror, statements::mirror::get)
        }

        async fn get_diagnostics(
            &self,
            request: Request<pb::GetDiagnosticsRequest>,
        ) -> Result<Response<pb::GetDiagnosticsResponse>, Status> {
            self.admit(request.extensions(), Rpc::GetDiagnostics)?;
            Ok(
                respond(
                    pb::GetDiagnosticsResponse::default(),
                    member_config::diagnostics(self, request).await
                )
            )
        }

        async fn encrypt(
            &self,
            request: Request<pb::EncryptRequest>
        ) -> Result<Response<pb::EncryptResponse>, Status> {
            self.admit(request.extensions(), Rpc::Encrypt)?;
            check_size(request.get_ref())?;

            Ok(
                respond(
                    pb::EncryptResponse::default(),
                    config::encrypt(&self.context, request.get_ref())
                )
            )
        }

        async fn operate_leader(
            &self,
            mut request: Request<pb::OperateLeaderRequest>,
        ) -> Result<Response<pb::OperateLeaderResponse>, Status> {
            if request.get_ref().name.is_empty() {
                // Without a name, the command is about the master that the client has called. That
                // must be filled in before the request is forwarded to the leader.
                request.get_mut().name = self.context.name.to_string();
            }
            write!(
                self,
                request,
                Rpc::OperateLeader,
                OperateLeader,
                operate_leader,
                leader::operate
            )
        }

        type BackupStream = BackupStream;

        async fn backup(
            &self,
            request: Request<pb::BackupRequest>
        ) -> Result<Response<BackupStream>, Status> {
            let context = &self.context;
            let caller = Caller::of(request.extensions());
            audit::admit(context, &caller, Rpc::Backup, "backup", request.get_ref())?;

            let _slot = context.admission.command(Rpc::Backup.name).await?;
            let chunks = backup::backup(context).await?;

            // A follower has caught up with the leader for the backup, and may have newer access
            // rules now.
            caller.require(context, Rpc::Backup)?;
            Audit::begin(context, &caller, "backup", request.get_ref())
                .await?
                .finish(context, Outcome::Done)
                .await;

            Ok(Response::new(stream::iter(chunks).map(Ok).boxed()))
        }
    }
}

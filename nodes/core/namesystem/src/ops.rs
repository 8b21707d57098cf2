//! The ClientProtocol operations. Each one validates its arguments, checks the caller's
//! permissions, and builds edits for [`crate::Namesystem`] to apply.

mod acl;
mod admin;
mod append;
mod attributes;
mod concat;
mod conversion;
mod create;
mod default_state;
mod delegation;
mod discard;
mod ec_policy;
mod held_recoveries;
mod import;
mod kept_stamp;
mod listing;
mod locations;
mod namespace;
mod quota;
mod read;
mod recovery;
mod rename;
mod snapshots;
mod storage_policy;
mod synchronization;
mod trash;
mod truncate;
mod write;
mod xattr;

pub(crate) use conversion::Conversions;
pub(crate) use delegation::TokenUpkeep;
pub(crate) use held_recoveries::HeldRecoveries;
pub(crate) use locations::is_unlocated;
pub(crate) use trash::TrashEmptier;

use crate::acl::AclChange;
use crate::authorizer::Authorizer;
use crate::context::Context;
use crate::modes::Modes;
use crate::namesystem::Namesystem;
use crate::permission::{Checker, Intent};
use crate::retry::{CreatedFile, Outcome};
use crate::status::without_unused_policy;
use crate::summary::SummaryKind;
use crate::tree::{Entry, Tree};
use crate::walks::{CallError, CheckedSubtree, Progress, UnfinishedCall};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use hadal_proto::client::{FileStatus, Request, Response, Retry};
use hadal_proto::import::ImportPhase;
use hadal_proto::{Fault, FaultClass, JavaException};
use hadal_types::InodeId;
use read::OpenFiles;

/// Maximum number of DataNodes a call may list. The list is bounded because placement compares each
/// entry against every DataNode in the cluster.
const DATANODE_LIST_MAX: usize = 2_000;

impl Namesystem {
    /// Executes a call, or returns it unfinished if it has to walk a large subtree on another core
    /// ([`crate::walks`]) or wait for a converted group to be restored.
    pub(crate) fn begin_call(
        &mut self,
        context: Context<'_>,
        request: Request,
        checked: Option<CheckedSubtree>,
    ) -> Result<Response, CallError> {
        let Some(concealment) = self.checker(context).concealment_for(&request) else {
            return self.execute(context, request, checked);
        };
        match self.execute(context, request, checked) {
            Ok(response) => Ok(concealment.response(response)),
            Err(CallError::Fault(fault)) => Err(concealment.fault(fault).into()),
            unfinished => unfinished,
        }
    }

    fn execute(
        &mut self,
        context: Context<'_>,
        request: Request,
        checked: Option<CheckedSubtree>,
    ) -> Result<Response, CallError> {
        check_datanode_lists(&request)?;
        let progress = match &request {
            Request::GetListing {
                path,
                start_after,
                limit,
                locations,
            } => self.get_listing(context, path, start_after, *limit, *locations),
            Request::GetContentSummary { path } => {
                self.summarize(context, path, SummaryKind::Content)
            }
            Request::GetQuotaUsage { path } => {
                self.summarize(context, path, SummaryKind::QuotaUsage)
            }
            Request::Delete { path, recursive } => self.delete(context, path, *recursive, checked),
            Request::Rename {
                from,
                to,
                overwrite,
                to_trash,
            } => {
                let options = rename::Options {
                    overwrite: *overwrite,
                    to_trash: *to_trash,
                };
                self.rename(context, from, to, options, checked)
            }
            Request::Append {
                path,
                new_block,
                writer_host,
            } => self.append(context, path, *new_block, *writer_host),
            Request::Move { from, to } => self.move_path(context, from, to),
            Request::Truncate { path, length } => self.truncate(context, path, *length),
            _ => return Ok(self.dispatch(context, request)?),
        };
        match progress? {
            Progress::Done(response) => Ok(response),
            Progress::Restoring(group) => Err(CallError::Restoring {
                request: Box::new(request),
                group,
            }),
            Progress::Unfinished(task) => Err(CallError::Unfinished(Box::new(UnfinishedCall {
                request,
                task,
            }))),
        }
    }

    fn dispatch(&mut self, context: Context<'_>, request: Request) -> Result<Response, Fault> {
        match request {
            Request::GetFileInfo { path } => self.get_file_info(context, &path),
            Request::GetLocatedFileInfo {
                path,
                for_reading,
                reader_host,
            } => self.get_located_file_info(context, &path, for_reading, reader_host),
            Request::GetBatchedListing {
                paths,
                from,
                locations,
            } => self.get_batched_listing(context, &paths, &from, locations),
            Request::GetPreferredBlockSize { path } => {
                self.get_preferred_block_size(context, &path)
            }
            Request::CheckAccess { path, access } => self.check_access(context, &path, access),
            Request::Mkdirs {
                path,
                permission,
                create_parent,
                unmasked,
            } => self.mkdirs(context, &path, permission, create_parent, unmasked),
            Request::Create {
                path,
                permission,
                unmasked,
                overwrite,
                must_exist,
                create_parent,
                replication,
                block_size,
                first_block,
                writer_host,

                storage_policy,
                ec_policy,
            } => self.create(
                context,
                &path,
                create::NewFile {
                    permission,
                    unmasked,
                    overwrite,
                    must_exist,
                    create_parent,
                    replication,
                    block_size,
                    first_block,
                    writer_host,
                    storage_policy: storage_policy.as_deref(),
                    ec_policy: ec_policy.as_deref(),
                },
            ),
            Request::AddBlock {
                path,
                inode,
                previous,
                exclude,
                favored,
                writer_host,
            } => {
                let preferences = write::Preferences {
                    exclude: &exclude,
                    favored: &favored,
                    writer_host,
                };
                self.add_block(context, &path, inode, previous, preferences)
                    .map_err(|fault| self.fault_for_writer(context, &path, inode, fault))
            }
            Request::AbandonBlock { path, inode, block } => {
                self.abandon_block(context, &path, inode, block)
            }
            Request::Complete { path, inode, last } => self.complete(context, &path, inode, last),
            Request::Fsync {
                path,
                inode,
                last_block_length,
            } => self.fsync(context, &path, inode, last_block_length),
            Request::UpdateBlockForPipeline { path, inode, block } => {
                let inode = self.file_by_block(&path, inode, block)?;
                self.update_block_for_pipeline(context, &path, inode, block)
            }
            Request::UpdatePipeline {
                path,
                inode,
                old,
                new,
                nodes,
                members,
            } => {
                let inode = self.file_by_block(&path, inode, old)?;
                self.update_pipeline(context, &path, inode, old, new, (nodes, members))
                    .map_err(|fault| self.fault_for_writer(context, &path, inode, fault))
            }
            Request::GetAdditionalDatanode {
                path,
                inode,
                block,
                existing,
                exclude,
                count,
            } => self.get_additional_datanode(
                context,
                &path,
                inode,
                block,
                (&existing, &exclude),
                count,
            ),
            Request::GetBlockLocations {
                path,
                offset,
                length,
                limit,
                opens,
                reader_host,
            } => {
                let range = offset..offset.saturating_add(length);
                self.get_block_locations(context, &path, range, limit, opens, reader_host)
            }
            Request::SetPermission { path, permission } => {
                self.set_permission(context, &path, permission)
            }
            Request::SetOwner { path, owner, group } => {
                self.set_owner(context, &path, &owner, &group)
            }
            Request::SetTimes {
                path,
                modified_ms,
                accessed_ms,
            } => self.set_times(context, &path, modified_ms, accessed_ms),
            Request::SetReplication { path, replication } => {
                self.set_replication(context, &path, replication)
            }
            Request::RenewLease { files } => self.renew_leases(context, &files),
            Request::RenewAllLeases => Ok(self.renew_all_leases(context)),
            Request::RecoverLease { path } => self.recover_lease(context, &path),
            Request::ReleaseLease { inode } => self
                .release_own_lease(context, inode)
                .map_err(|fault| self.fault_for_writer(context, "", inode, fault)),
            Request::ReportBadBlocks { blocks } => Ok(self.suspect_blocks(context, blocks)),
            Request::GetServerDefaults => Ok(self.server_defaults()),
            // Like a block token, the key is filled in when the response is sent.
            Request::GetDataEncryptionKey => Ok(Response::DataEncryptionKey { key: None }),
            Request::GetFsStats => Ok(self.fs_stats()),
            Request::ListOpenFiles { after, path } => {
                self.list_open_files(context, after, &path, OpenFiles::All)
            }
            Request::ListFilesBlockingDecommission { after, path } => {
                self.list_open_files(context, after, &path, OpenFiles::BlockingDecommission)
            }
            Request::IsFileClosed { path } => self.is_file_closed(context, &path),
            Request::ListCorruptFileBlocks { path, cookie } => {
                self.list_corrupt_file_blocks(context, &path, cookie)
            }
            Request::SetConversionRule {
                path,
                policy,
                after_ms,
            } => self.set_conversion_rule(context, &path, policy.as_deref(), after_ms),
            Request::Convert {
                path,
                policy,
                start_after,
            } => self.convert(context, &path, policy.as_deref(), &start_after),
            Request::Concat { target, sources } => self.concat(context, &target, &sources),
            Request::Discard { path, inode, last } => self.discard(context, &path, inode, last),
            Request::GetAclStatus { path } => self.get_acl_status(context, &path),
            Request::SetAcl { path, entries } => {
                self.change_acl(context, &path, AclChange::Replace(&entries))
            }
            Request::ModifyAclEntries { path, entries } => {
                self.change_acl(context, &path, AclChange::Merge(&entries))
            }
            Request::RemoveAclEntries { path, entries } => {
                self.change_acl(context, &path, AclChange::Remove(&entries))
            }
            Request::RemoveDefaultAcl { path } => {
                self.change_acl(context, &path, AclChange::RemoveDefault)
            }
            Request::RemoveAcl { path } => {
                self.change_acl(context, &path, AclChange::RemoveExtended)
            }
            Request::SetXAttr {
                path,
                xattr,
                create,
                replace,
            } => self.set_xattr(context, &path, xattr, create, replace),
            Request::RemoveXAttr { path, name } => self.remove_xattr(context, &path, &name),
            Request::GetXAttrs { path, names } => self.get_xattrs(context, &path, &names),
            Request::ListXAttrs { path } => self.get_xattrs(context, &path, &[]),
            Request::SetQuota { path, names, space } => {
                self.set_quota(context, &path, names, space)
            }
            Request::SetTypeQuota {
                path,
                storage_type,
                space,
            } => self.set_type_quota(context, &path, storage_type, space),
            Request::GetStoragePolicy { path } => self.get_storage_policy(context, &path),
            Request::SetStoragePolicy { path, policy } => {
                self.set_storage_policy(context, &path, Some(&policy))
            }
            Request::UnsetStoragePolicy { path } => self.set_storage_policy(context, &path, None),
            Request::SatisfyStoragePolicy { path } => self.satisfy_storage_policy(context, &path),
            Request::ListErasureCodingPolicies => Ok(Response::ErasureCodingPolicies {
                policies: self.state.tree.ec_policies.sorted(),
            }),
            Request::AddErasureCodingPolicies { policies } => {
                self.add_ec_policies(context, &policies)
            }
            Request::SetPolicyState { policy, state } => {
                self.set_policy_state(context, &policy, state)
            }
            Request::CheckErasureCodingTopology { policies } => {
                self.check_ec_topology(context, &policies)
            }
            Request::GetErasureCodingPolicy { path } => self.get_erasure_coding(context, &path),
            Request::SetErasureCodingPolicy { path, policy } => {
                self.set_erasure_coding(context, &path, Some(&policy))
            }
            Request::UnsetErasureCodingPolicy { path } => {
                self.set_erasure_coding(context, &path, None)
            }
            Request::GetEncryptionZone { path } => self.get_encryption_zone(context, &path),
            Request::GetDelegationToken {
                owner,
                real_user,
                renewer,
            } => self.issue_token(context, owner, real_user, renewer),
            Request::RenewDelegationToken { token } => self.renew_token(context, &token),
            Request::CancelDelegationToken { token } => {
                self.cancel_token(context, &token.identifier)
            }
            Request::VerifyDelegationToken { token } => self.verify_token(context.wall_ms, &token),
            Request::LookUpDelegationToken { identifier } => {
                self.look_up_token(context.wall_ms, &identifier)
            }
            Request::AllowSnapshot { path } => self.allow_snapshot(context, &path),
            Request::DisallowSnapshot { path } => self.disallow_snapshot(context, &path),
            Request::CreateSnapshot { path, name } => self.create_snapshot(context, &path, &name),
            Request::RenameSnapshot { path, from, to } => {
                self.rename_snapshot(context, &path, from, to)
            }
            Request::DeleteSnapshot { path, name } => self.delete_snapshot(context, &path, name),
            Request::ListSnapshottableDirectories => Ok(self.list_snapshottable(context)),
            Request::ListSnapshots { path } => self.list_snapshots(context, &path),
            Request::GetSnapshotDiff {
                path,
                from,
                to,
                start_after,
            } => self.diff_snapshots(context, &path, [&from, &to], &start_after),
            Request::GetImportStatus => self.import_status(context),
            Request::FinalizeImport => self.end_import(context, ImportPhase::Finalized),
            Request::AbandonImport => self.end_import(context, ImportPhase::Abandoned),
            Request::ListImportedFiles { from } => self.list_imported_files(context, from),
            Request::ListRollbackLosses { from } => self.list_rollback_losses(context, from),
            Request::CheckSuperuser { .. } => {
                self.checker(context).superuser()?;
                Ok(Response::Done)
            }
            // The client only needs the reply's txid, and the barrier holds the reply until that
            // txid is committed.
            Request::Msync => Ok(Response::Done),
            Request::GetCurrentTxid => self.current_txid(context),
            Request::GetEvents { from } => self.begin_events(context, from),
            Request::GetServiceState => unreachable!("handled earlier, regardless of the HA state"),
            Request::GetContentSummary { .. }
            | Request::GetListing { .. }
            | Request::GetQuotaUsage { .. }
            | Request::Append { .. }
            | Request::Truncate { .. }
            | Request::Delete { .. }
            | Request::Move { .. }
            | Request::Rename { .. } => {
                unreachable!("calls that may have to wait are handled in begin_call")
            }
        }
    }

    /// Rebuilds the original response for a retried call. `time_ms` is the timestamp of the call's
    /// edit.
    ///
    /// A response that contains a block includes a new block token, so the caller must still be the
    /// block's writer. This has to be checked because the file may have a different writer by now,
    /// and only the call ID identifies the request as a retry.
    pub(crate) fn respond_to_retry(
        &mut self,
        context: Context<'_>,
        time_ms: u64,
        (retry, outcome): (Retry, Outcome),
        request: &Request,
    ) -> Result<Response, Fault> {
        check_datanode_lists(request)?;
        match (retry, outcome) {
            (Retry::Done, Outcome::Applied) => Ok(Response::Done),
            (Retry::True | Retry::Truncated, Outcome::Applied) => {
                Ok(Response::Flag { value: true })
            }
            (Retry::Truncated, Outcome::Recovering) => Ok(Response::Flag { value: false }),
            (Retry::Created, Outcome::Created(file)) => Ok(Response::Created {
                block: self.first_block_for_retry(context, file.inode, request),
                status: Box::new(created_status(&self.state.tree, time_ms, *file)),
            }),
            (Retry::Appended, Outcome::Block { inode, block, .. }) => {
                let Request::Append { writer_host, .. } = request else {
                    return Err(reused_call_id(request));
                };
                self.respond_to_append_retry(context, inode, block, *writer_host)
            }
            (Retry::NewBlock, Outcome::Block { inode, block, .. }) => {
                self.respond_to_add_block_retry(context, inode, block, request)
            }
            (Retry::NewStamp, Outcome::Stamp(stamp)) => {
                self.respond_to_new_stamp_retry(context, stamp, request)
            }
            (Retry::Token, Outcome::Token(sequence)) => self.issued_token(context, sequence),
            (Retry::Snapshot, Outcome::Applied) => {
                let Request::CreateSnapshot { path, name } = request else {
                    return Err(reused_call_id(request));
                };
                Ok(snapshots::created(
                    path,
                    &snapshots::name_or_default(name, time_ms),
                ))
            }
            _ => Err(reused_call_id(request)),
        }
    }

    /// Applies [`Checker::conceal_moved`] to a call that identifies its file by ID.
    fn fault_for_writer(
        &self,
        context: Context<'_>,
        path: &str,
        inode: InodeId,
        fault: Fault,
    ) -> Fault {
        // Other callers fail the lease check, whose errors only repeat their arguments.
        if self.state.leases.holder(inode) != Some(context.client()) {
            return fault;
        }
        self.checker(context).conceal_moved(path, inode, fault)
    }

    pub(crate) fn checker<'a>(&'a self, context: Context<'a>) -> Checker<'a> {
        let authorizer: &dyn Authorizer = match context.is_internal() {
            true => &Modes { enabled: false },
            false => &*self.authorizer,
        };
        Checker::new(&self.state.tree, authorizer, context.actor())
    }

    /// Resolves a directory for a change that only superusers may make.
    fn resolve_as_superuser<'a>(
        &'a self,
        context: Context<'a>,
        path: &'a str,
    ) -> Result<Entry<'a>, Fault> {
        let checker = self.checker(context);
        checker.superuser()?;
        checker.resolve(path, Intent::Write)?.require_directory()
    }

    /// Returns the next inode ID to allocate.
    pub(crate) fn next_inode(&self) -> InodeId {
        InodeId(self.state.counters.inode.0 + 1)
    }
}

fn check_datanode_lists(request: &Request) -> Result<(), Fault> {
    let datanode_count = match request {
        Request::AddBlock {
            exclude, favored, ..
        } => exclude.len() + favored.len(),
        Request::UpdatePipeline { nodes, members, .. } => nodes.len() + members.len(),
        Request::GetAdditionalDatanode {
            existing, exclude, ..
        } => existing.len() + exclude.len(),
        _ => 0,
    };
    if datanode_count > DATANODE_LIST_MAX {
        return Err(invalid(format!(
            "{} accepts at most {DATANODE_LIST_MAX} DataNodes, but the request lists {datanode_count}",
            request.name()
        )));
    }
    Ok(())
}

/// Builds a new file's status from its create edit. The storage policy may be inherited, so it
/// comes from the tree.
pub(crate) fn created_status(tree: &Tree, time_ms: u64, file: CreatedFile) -> FileStatus {
    without_unused_policy(FileStatus {
        name: file.name,
        inode: file.inode,
        is_dir: false,
        length: 0,
        replication: file.replication,
        block_size: file.block_size,
        modified_ms: time_ms,
        accessed_ms: time_ms,
        permission: file.permission & !CreatedFile::HAS_ACL,
        has_acl: file.permission & CreatedFile::HAS_ACL != 0,
        owner: file.owner,
        group: file.group,
        children: 0,
        under_construction: true,
        locations: None,

        is_snapshottable: false,
        storage_policy: tree.storage_policy(file.inode),
        ec_policy: file.ec_policy.and_then(|id| tree.ec_policies.with_id(id)),
    })
}

pub(crate) fn unsupported(feature: &str) -> Fault {
    Fault::new(
        FaultClass::Unsupported,
        format!("{feature} is not supported by this version"),
    )
}

/// Builds the fault for an argument that HDFS rejects with Java's `IllegalArgumentException`.
pub(crate) fn invalid(message: String) -> Fault {
    Fault::new(FaultClass::InvalidArgument, message)
}

/// Builds the fault for an argument that HDFS rejects with `HadoopIllegalArgumentException`.
fn illegal(message: String) -> Fault {
    invalid(message).thrown_as(JavaException::HadoopIllegalArgument)
}

/// Builds the fault for an argument that HDFS rejects with a plain `IOException`.
fn refused(message: String) -> Fault {
    invalid(message).thrown_as(JavaException::Io)
}

fn reused_call_id(request: &Request) -> Fault {
    let message = format!(
        "the call ID of this {} request was already used for a different call",
        request.name()
    );
    Fault::new(FaultClass::BadRequest, message)
}

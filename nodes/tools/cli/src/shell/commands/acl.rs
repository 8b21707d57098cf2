//! `-getfacl` and `-setfacl`, which show and change access control lists.

use super::attributes::check_single_path;
use super::change::change;
use crate::shell::context::Shell;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::path::PathData;
use crate::shell::walk::inspect;
use hadal_client_core::{AclEntry, AclKind};
use hadal_proto::acl::access_symbols;

/// What `-setfacl` does to each path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    RemoveExtended,
    RemoveDefault,
    Modify,
    Remove,
    Set,
}

const ACTIONS: [(&str, Action); 5] = [
    ("b", Action::RemoveExtended),
    ("k", Action::RemoveDefault),
    ("m", Action::Modify),
    ("x", Action::Remove),
    ("set", Action::Set),
];

/// Runs `-getfacl`.
pub(crate) async fn getfacl(shell: &Shell) -> Result<(), Failure> {
    check_single_path(&shell.args.args, "")?;
    let roots = shell.existing(&shell.args.args).await;
    let print = |path: &PathData, acl| print_acl(shell, path, acl);
    inspect(shell, roots, shell.args.has("R"), PathData::acl, print).await;
    Ok(())
}

fn print_acl(
    shell: &Shell,
    path: &PathData,
    acl: Result<Vec<AclEntry>, Failure>,
) -> Result<(), Failure> {
    let status = path.require()?;
    shell.line(format!("# file: {}", path.display_path));
    shell.line(format!("# owner: {}", status.owner));
    shell.line(format!("# group: {}", status.group));
    if status.permission & 0o1000 != 0 {
        let sticky = if status.permission & 1 == 0 { 'T' } else { 't' };
        shell.line(format!("# flags: --{sticky}"));
    }
    let acl = acl?;
    for entry in &acl {
        let mask = acl
            .iter()
            .find(|it| it.kind == AclKind::Mask && it.is_default == entry.is_default);
        match mask.map(|mask| mask.access & entry.access) {
            Some(effective) if entry.is_masked() && effective != entry.access => {
                shell.line(format!("{entry}\t#effective:{}", access_symbols(effective)));
            }
            _ => shell.line(entry.to_string()),
        }
    }
    shell.line("");
    Ok(())
}

/// Runs `-setfacl`.
pub(crate) async fn setfacl(shell: &Shell) -> Result<(), Failure> {
    let (action, spec, arguments) = parse_arguments(shell)?;
    let (spec, recursive) = (&spec, shell.args.has("R"));
    change(shell, arguments, recursive, |path| async move {
        let mut entries = spec.clone();
        // A file cannot have default entries, which must not fail a change to a whole tree.
        if recursive && !path.is_dir() {
            entries.retain(|entry| !entry.is_default);
        }
        let dfs = path.dfs_for("setAcl")?;
        let outcome = match action {
            Action::RemoveExtended => dfs.remove_acl(&path.path).await,
            Action::RemoveDefault => dfs.remove_default_acl(&path.path).await,
            _ if entries.is_empty() => Ok(()),
            Action::Modify => dfs.modify_acl_entries(&path.path, &entries.into()).await,
            Action::Remove => dfs.remove_acl_entries(&path.path, &entries.into()).await,
            Action::Set => dfs.set_acl(&path.path, &entries.into()).await,
        };
        outcome.at(&path.display_path)?;
        Ok(None)
    })
    .await;
    Ok(())
}

/// Returns the action, entries and path arguments of `-setfacl`.
fn parse_arguments(shell: &Shell) -> Result<(Action, Vec<AclEntry>, &[String]), Failure> {
    let usage = |problem: &str| Failure::Usage(problem.into());
    let mut given = ACTIONS.into_iter().filter(|(flag, _)| shell.args.has(flag));
    let action = given.next().map(|(_, action)| action);
    if given.next().is_some() {
        return Err(usage(
            "Specified flags contains both remove and modify flags",
        ));
    }
    let takes_spec = matches!(action, Some(Action::Modify | Action::Remove | Action::Set));
    let (entries, arguments) = match shell.args.args.as_slice() {
        all if !takes_spec => (Vec::new(), all),
        [] => return Err(usage("Missing arguments: <acl_spec> <path>")),
        [_] => return Err(usage("Missing either <acl_spec> or <path>")),
        [spec, rest @ ..] => {
            let entries = match action {
                Some(Action::Remove) => AclEntry::parse_removal_spec(spec),
                _ => AclEntry::parse_spec(spec),
            };
            (entries.map_err(|fault| usage(&fault.message))?, rest)
        }
    };
    if takes_spec && entries.is_empty() {
        return Err(usage("Missing <acl_spec> entry"));
    }
    check_single_path(arguments, "")?;
    let action = action.ok_or_else(|| usage("Expected one of -b, -k, -m, -x or --set options"))?;
    Ok((action, entries, arguments))
}

//! `-getfattr` and `-setfattr`, which show and change extended attributes.

use super::attributes::check_single_path;
use super::change::change;
use crate::shell::context::Shell;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::path::PathData;
use crate::shell::walk::inspect;
use hadal_client_core::XAttrEncoding;
use hadal_proto::xattr::split_name;

/// Runs `-getfattr`.
pub(crate) async fn getfattr(shell: &Shell) -> Result<(), Failure> {
    let args = &shell.args;
    let encoding = args.value("e").unwrap_or("text");
    let encoding = XAttrEncoding::from_name(encoding).ok_or_else(|| {
        Failure::Usage(format!(
            "Invalid/unsupported encoding option specified: {encoding}"
        ))
    })?;
    let name = match args.value("n") {
        _ if args.has("d") => None,
        None => {
            return Err(Failure::Usage(
                "Must specify '-n name' or '-d' option.".into(),
            ));
        }
        name => name,
    };
    check_single_path(&args.args, ".")?;
    let roots = shell.existing(&args.args).await;
    let fetch = async |path: &PathData| {
        name.map_or(Ok(()), check_name)?;
        path.xattrs(name.as_slice()).await
    };
    let print = |path: &PathData, xattrs| print_xattrs(shell, path, xattrs, encoding);
    inspect(shell, roots, args.has("R"), fetch, print).await;
    Ok(())
}

fn print_xattrs(
    shell: &Shell,
    path: &PathData,
    xattrs: Result<Vec<(String, Vec<u8>)>, Failure>,
    encoding: XAttrEncoding,
) -> Result<(), Failure> {
    shell.line(format!("# file: {}", path.display_path));
    let mut xattrs = xattrs?;
    xattrs.sort();
    for (name, value) in xattrs {
        if value.is_empty() {
            shell.line(name);
        } else {
            shell.line(format!("{name}={}", encoding.encode(&value)));
        }
    }
    Ok(())
}

/// Runs `-setfattr`.
pub(crate) async fn setfattr(shell: &Shell) -> Result<(), Failure> {
    let args = &shell.args;
    let value = XAttrEncoding::decode(args.value("v").unwrap_or("")).map_err(Failure::Client)?;
    let usage = |problem: &str| Err(Failure::Usage(problem.into()));
    let (name, value) = match (args.value("n"), args.value("x")) {
        (Some(name), None) => (name, Some(value.as_slice())),
        (None, Some(name)) => (name, None),
        (Some(_), Some(_)) => return usage("Can not specify both '-n name' and '-x name' option."),
        (None, None) => return usage("Must specify '-n name' or '-x name' option."),
    };
    check_single_path(&args.args, ".")?;
    change(shell, &args.args, false, |path| async move {
        check_name(name)?;
        if let Some(value) = value {
            path.set_xattr(name, value).await?;
        } else {
            let dfs = path.dfs_for("removeXAttr")?;
            let removed = dfs.remove_xattr(&path.path, name).await;
            removed.at(&path.display_path)?;
        }
        Ok(None)
    })
    .await;
    Ok(())
}

/// The NameNode also checks the name, but FsShell treats a malformed one as a usage error.
fn check_name(name: &str) -> Result<(), Failure> {
    split_name(name).map_err(|fault| Failure::Usage(fault.message))?;
    Ok(())
}

//! `-find`: searches directory trees by name.

use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::glob::Pattern;
use crate::shell::walk::{Visit, visits};
use futures_util::StreamExt;
use serde_json::json;
use std::pin::pin;

/// Runs `-find`.
pub(crate) async fn run(shell: &Shell) -> Result<(), Failure> {
    let compile = |pattern: &str| Pattern::new(pattern).map_err(Failure::Usage);
    let names = shell.args.values("name").iter().map(|it| compile(it));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let case_insensitive_names = shell
        .args
        .values("iname")
        .iter()
        .map(|it| compile(&it.to_lowercase()));
    let case_insensitive_names = case_insensitive_names.collect::<Result<Vec<_>, _>>()?;
    let roots = shell.existing(&shell.paths_or(".")).await;
    // Reject `-L` for local paths, where it is not supported. It is accepted for cluster paths,
    // because the cluster has no symbolic links.
    if roots.iter().any(|root| root.fs.is_local()) {
        shell.reject_options(&["L"])?;
    }
    let mut found = pin!(visits(shell, roots, true));
    while let Some(Visit { path, failures }) = found.next().await {
        shell.print_errors(&failures);
        let is_match = names.iter().all(|it| it.matches(path.name()))
            && case_insensitive_names
                .iter()
                .all(|it| it.matches(&path.name().to_lowercase()));
        if !is_match {
            continue;
        }
        if shell.console.json {
            shell.row(json!(path.path));
        } else if shell.args.has("print0") {
            shell.console.bytes(path.display_path.as_bytes());
            shell.console.bytes(b"\0");
        } else {
            shell.line(&path.display_path);
        }
    }
    Ok(())
}

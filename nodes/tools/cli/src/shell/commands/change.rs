//! Changes many paths at once, with the same results as changing one after another.

use crate::shell::context::Shell;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use crate::shell::overlap::{WIDTH, are_independent};
use crate::shell::walk::{Visit, visits};
use futures_util::future::Shared;
use futures_util::{FutureExt, StreamExt};
use std::path::Path;
use std::pin::pin;
use tokio::sync::oneshot;

/// A line to print, if there is one.
type Outcome = Result<Option<String>, Failure>;
/// Resolves once a directory has been changed, to whether its entries are to be changed too.
type Gate = Shared<oneshot::Receiver<bool>>;

/// Applies `work` to the paths in `arguments`, and if `recursive` is set, to everything under them.
/// `work` may return a line to print.
pub(super) async fn change<F, W>(shell: &Shell, arguments: &[String], recursive: bool, work: W)
where
    F: Future<Output = Outcome>,
    W: Fn(PathData) -> F,
{
    let roots = shell.existing(arguments).await;
    if are_independent(&roots) {
        return change_trees(shell, roots, recursive, &work).await;
    }
    for root in roots {
        change_trees(shell, vec![root], recursive, &work).await;
    }
}

async fn change_trees<F: Future<Output = Outcome>>(
    shell: &Shell,
    roots: Vec<PathData>,
    recursive: bool,
    work: &impl Fn(PathData) -> F,
) {
    let mut ancestors: Vec<(String, Gate)> = Vec::new();
    let changes = visits(shell, roots, recursive)
        // Skip local symlinks. Changing one would change its target, which may be outside the tree.
        .filter(|visit| std::future::ready(!visit.path.is_link()))
        .map(|Visit { path, mut failures }| {
            let below = Path::new(&path.path);
            ancestors.retain(|(ancestor, _)| below.starts_with(ancestor));
            let parent = ancestors.last().map(|(_, gate)| gate.clone());
            let (tx, rx) = oneshot::channel();
            if path.is_dir() {
                ancestors.push((path.path.clone(), rx.shared()));
            }
            async move {
                let directory = (parent.is_some() && path.is_dir()).then(|| path.clone());
                // A directory's new permissions decide whether its entries can be changed.
                let is_reached = match parent {
                    Some(gate) => gate.await == Ok(true),
                    None => true,
                };
                if !is_reached || shell.should_stop() {
                    return (Vec::new(), Ok(None));
                }
                let outcome = work(path).await;
                // The directory was listed ahead, perhaps before its parent locked the user out.
                if outcome.as_ref().is_err_and(|it| !it.is_fatal())
                    && let Some(directory) = directory
                    && let Err(failure) = directory.list().await
                {
                    failures = vec![failure];
                    return (failures, outcome);
                }
                // A file has no receiver.
                let _ = tx.send(true);
                (failures, outcome)
            }
        });
    let mut changes = pin!(changes.buffered(WIDTH));
    while let Some((failures, outcome)) = changes.next().await {
        shell.print_errors(&failures);
        match outcome {
            Ok(Some(line)) => shell.line(line),
            Ok(None) => {}
            Err(failure) => shell.print_error(&failure),
        }
    }
}

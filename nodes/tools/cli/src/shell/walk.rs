//! Walks trees depth-first, and lists the next directories before it reaches them.

use super::context::Shell;
use super::failure::Failure;
use super::fs::path::{Listing, PathData};
use super::overlap::WIDTH;
use futures_util::{Stream, StreamExt, stream};
use std::pin::pin;
use tokio::task::JoinHandle;
use tracing::Instrument;

/// The most entries that are listed ahead. A larger directory is listed when the walk reaches it.
const ENTRIES_AHEAD_MAX: u64 = 16_384;

/// A directory that the walk has yet to reach.
struct Upcoming {
    directory: PathData,
    /// A task, so that the call completes even while the reader of the output pauses.
    listing: Option<JoinHandle<Result<Listing, Failure>>>,
}

impl Upcoming {
    /// Its share of [`ENTRIES_AHEAD_MAX`].
    fn cost(&self) -> u64 {
        let children = self.directory.status.as_ref().map_or(0, |it| it.children);
        children.saturating_add(1)
    }
}

impl Drop for Upcoming {
    fn drop(&mut self) {
        if let Some(listing) = &self.listing {
            listing.abort();
        }
    }
}

/// A path that a walk has reached.
pub(crate) struct Visit {
    pub(crate) path: PathData,
    /// What went wrong when it was listed.
    pub(crate) failures: Vec<Failure>,
}

/// The paths left to visit. The caller [pushes](Self::push) the entries that it wants to descend to.
#[derive(Default)]
pub(crate) struct Walk {
    /// Last first.
    pending: Vec<PathData>,
    /// The directories among `pending` that are in the cluster, in the same order.
    upcoming: Vec<Upcoming>,
    entries_ahead: u64,
}

impl Walk {
    /// Makes `paths` the next to be visited.
    pub(crate) fn push(&mut self, paths: Vec<PathData>) {
        for path in paths.into_iter().rev() {
            if is_remote_directory(&path) {
                self.upcoming.push(Upcoming {
                    directory: path.clone(),
                    listing: None,
                });
            }
            self.pending.push(path);
        }
    }

    /// Returns the next path and its entries.
    pub(crate) async fn next(&mut self) -> Option<(Visit, Vec<PathData>)> {
        let path = self.pending.pop()?;
        let listing = if is_remote_directory(&path) {
            self.next_listing().await
        } else if path.is_link() {
            // A symbolic link could lead out of the tree or form a cycle.
            Ok(Listing::default())
        } else {
            path.list().await
        };
        let (entries, failures) = path.split_listing(listing);
        Some((Visit { path, failures }, entries))
    }

    async fn next_listing(&mut self) -> Result<Listing, Failure> {
        for next in self.upcoming.iter_mut().rev().take(WIDTH) {
            if next.listing.is_none() && next.cost() <= ENTRIES_AHEAD_MAX - self.entries_ahead {
                self.entries_ahead += next.cost();
                let directory = next.directory.clone();
                let list = async move { directory.list().await };
                next.listing = Some(tokio::spawn(list.in_current_span()));
            }
        }
        let mut next = self.upcoming.pop().expect("`push` added the directory");
        self.entries_ahead -= next.listing.as_ref().map_or(0, |_| next.cost());
        match &mut next.listing {
            Some(listing) => listing.await.expect("listing does not panic"),
            None => next.directory.list().await,
        }
    }
}

fn is_remote_directory(path: &PathData) -> bool {
    path.is_dir() && !path.fs.is_local()
}

/// Yields the paths in `roots`, and if `recursive` is set, everything under them in name order.
/// Parents come before their children.
pub(crate) fn visits(
    shell: &Shell,
    roots: Vec<PathData>,
    recursive: bool,
) -> impl Stream<Item = Visit> {
    let visits = if recursive {
        let mut walk = Walk::default();
        walk.push(roots);
        let visits = stream::unfold(walk, |mut walk| async move {
            let (visit, entries) = walk.next().await?;
            walk.push(entries);
            Some((visit, walk))
        });
        visits.left_stream()
    } else {
        let visit = |path| Visit {
            path,
            failures: Vec::new(),
        };
        stream::iter(roots).map(visit).right_stream()
    };
    visits.take_while(move |_| std::future::ready(!shell.should_stop()))
}

/// Runs `fetch` on several of the [`visits`] at once, and `print` on each result in order.
pub(crate) async fn inspect<T>(
    shell: &Shell,
    roots: Vec<PathData>,
    recursive: bool,
    fetch: impl AsyncFn(&PathData) -> T,
    print: impl Fn(&PathData, T) -> Result<(), Failure>,
) {
    let fetch = &fetch;
    let results = visits(shell, roots, recursive).map(|visit| async move {
        let fetched = fetch(&visit.path).await;
        (visit, fetched)
    });
    let mut results = pin!(results.buffered(WIDTH));
    while let Some((visit, fetched)) = results.next().await
        && !shell.should_stop()
    {
        shell.print_errors(&visit.failures);
        shell.report_error(print(&visit.path, fetched));
    }
}

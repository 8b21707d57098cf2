//! Expands glob patterns in path arguments.

use super::FileSystems;
use super::path::PathData;
use crate::common::paths::normalize;
use crate::common::uri;
use crate::shell::failure::Failure;
use crate::shell::glob;
use crate::shell::overlap::ordered;
use futures_util::StreamExt;
use std::pin::pin;

impl FileSystems {
    /// Like [`Self::resolve`], but also looks up the path's status.
    pub(crate) async fn lookup_literal(&self, argument: &str) -> Result<PathData, Failure> {
        self.resolve(argument)?.refresh().await
    }

    /// Expands an argument. A pattern yields its matches in sorted order. Any other path yields
    /// itself, whether or not it exists. Local matches that are not valid UTF-8 go to `skipped`.
    pub(crate) async fn expand(
        &self,
        argument: &str,
        skipped: &mut Vec<Failure>,
    ) -> Result<Vec<PathData>, Failure> {
        // The brackets around an IPv6 address are not a pattern.
        let (uri, path) = argument.split_at(uri::path_start(argument));
        if !glob::is_pattern(path) {
            let literal = self
                .lookup_literal(&format!("{uri}{}", glob::unescape(path)))
                .await?;
            return Ok(vec![match literal.status {
                Some(_) => literal.matched_by(argument)?,
                None => literal,
            }]);
        }
        let mut found = Vec::new();
        let patterns = glob::expand_braces(path).map_err(illegal_pattern)?;
        let mut expansions = pin!(ordered(patterns, |pattern| async move {
            let mut skipped = Vec::new();
            (
                self.expand_pattern(uri, &pattern, &mut skipped).await,
                skipped,
            )
        }));
        while let Some((matches, invalid)) = expansions.next().await {
            skipped.extend(invalid);
            found.extend(matches?);
        }
        if found.is_empty() {
            return Err(Failure::not_found(argument));
        }
        found.sort_by(|a, b| a.path.cmp(&b.path));
        found.dedup_by(|a, b| a.path == b.path);
        found
            .into_iter()
            .map(|path| path.matched_by(argument))
            .collect()
    }

    /// Finds the matches of `pattern`. `uri` is the scheme and authority that precede it, if any.
    async fn expand_pattern(
        &self,
        uri: &str,
        pattern: &str,
        skipped: &mut Vec<Failure>,
    ) -> Result<Vec<PathData>, Failure> {
        // Treat everything before the first component that contains a pattern as literal.
        let first = pattern
            .split_inclusive('/')
            .take_while(|component| !glob::is_pattern(component))
            .map(str::len)
            .sum();
        let (literal_prefix, rest) = pattern.split_at(first);
        let start = match literal_prefix {
            "" => self.lookup_literal(".").await?,
            _ => {
                self.lookup_literal(&format!("{uri}{}", glob::unescape(literal_prefix)))
                    .await?
            }
        };
        let mut level: Vec<PathData> = start
            .status
            .is_some()
            .then_some(start)
            .into_iter()
            .collect();
        let components: Vec<&str> = rest.split('/').filter(|name| !name.is_empty()).collect();
        for (at, component) in components.iter().enumerate() {
            let is_last = at + 1 == components.len();
            let mut next = Vec::new();
            if glob::is_pattern(component) {
                let compiled = glob::Pattern::new(component).map_err(illegal_pattern)?;
                let mut listings = pin!(ordered(level, |directory| async move {
                    (directory.list().await, directory)
                }));
                while let Some((listing, directory)) = listings.next().await {
                    let listing = match listing {
                        Err(Failure::NotFound(_)) => continue,
                        listing => listing?,
                    };
                    for name in listing.invalid.iter().filter(|name| compiled.matches(name)) {
                        skipped.push(Failure::not_utf8(&directory.child(name).display_path));
                    }
                    next.extend(listing.entries.into_iter().filter(|entry| {
                        compiled.matches(entry.name()) && (is_last || entry.is_dir())
                    }));
                }
            } else {
                let mut children = pin!(ordered(level, |directory| {
                    let child = directory.child(&glob::unescape(component));
                    let path = normalize("/", &child.path);
                    PathData { path, ..child }.refresh()
                }));
                while let Some(child) = children.next().await {
                    let child = child?;
                    if child.status.is_some() {
                        next.push(child);
                    }
                }
            }
            level = next;
        }
        Ok(level)
    }
}

fn illegal_pattern(problem: String) -> Failure {
    Failure::Message(format!("Illegal file pattern: {problem}"))
}

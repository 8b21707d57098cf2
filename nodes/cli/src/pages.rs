//! `hadal completions` and `hadal man`.

use crate::common::console::Console;
use anyhow::{Context, Result};
use clap::Command;
use std::path::Path;

/// Prints a completion script.
pub(crate) fn completions(
    console: &Console,
    mut root: Command,
    shell: clap_complete::Shell,
) -> Result<i32> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "hadal", &mut script);
    console.bytes(&script);
    console.flush();
    Ok(0)
}

/// Prints the main manual page, or writes all pages to `dir`.
pub(crate) fn manual(console: &Console, root: Command, dir: Option<&Path>) -> Result<i32> {
    if let Some(dir) = dir {
        clap_mangen::generate_to(root, dir)
            .with_context(|| format!("cannot write manual pages to {}", dir.display()))?;
        return Ok(0);
    }
    let mut page = Vec::new();
    clap_mangen::Man::new(root)
        .render(&mut page)
        .context("cannot render the manual page")?;
    console.bytes(&page);
    console.flush();
    Ok(0)
}

//! Suggests corrections for mistyped commands.

/// Returns a line that suggests the closest `names`, each after `prefix`, or nothing if none is
/// close. clap's own measure misses swapped letters in names as short as `dfs`.
pub(crate) fn suggestion<'a>(
    typed: &str,
    prefix: &str,
    names: impl Iterator<Item = &'a str>,
) -> String {
    let typed = typed.trim_start_matches('-').to_lowercase();
    let close: Vec<(usize, &str)> = names
        .map(|name| (strsim::osa_distance(&typed, &name.to_lowercase()), name))
        .filter(|(edits, _)| *edits <= (typed.len() / 3).max(1))
        .collect();
    let Some((fewest, _)) = close.iter().min() else {
        return String::new();
    };
    let closest: Vec<String> = close
        .iter()
        .filter(|(edits, _)| edits == fewest)
        .map(|(_, name)| format!("{prefix}{name}"))
        .collect();
    format!("Did you mean {}?\n", closest.join(" or "))
}

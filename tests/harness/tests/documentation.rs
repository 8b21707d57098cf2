//! Checks the documentation against the code: its links, its file names and its module layers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Returns the repository root.
fn root() -> PathBuf {
    let manifest_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest_dir
        .ancestors()
        .nth(2)
        .expect("the repository root is two levels up")
        .to_owned()
}

/// Returns the path and contents of every file with one of these extensions, excluding build
/// output.
fn files(extensions: &[&str]) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut dirs = vec![root()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)
            .expect("the directory is readable")
            .flatten()
        {
            let (path, name) = (entry.path(), entry.file_name());
            let is_dir = entry
                .file_type()
                .expect("the file type is available")
                .is_dir();
            if is_dir && name != "target" && name != ".git" && name != "hadal-dev" {
                dirs.push(path);
            } else if !is_dir
                && let Some(extension) = path.extension().and_then(|it| it.to_str())
                && extensions.contains(&extension)
            {
                let text = std::fs::read_to_string(&path).expect("the file is valid UTF-8");
                found.push((path, text));
            }
        }
    }
    found
}

/// Returns the text and target of each Markdown link.
fn links(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices("](").filter_map(|(at, _)| {
        let label = text[..at].rfind('[').map(|start| &text[start + 1..at])?;
        let target = &text[at + 2..];
        // An `auth_to_local` rule only looks like a link.
        if text[..at - label.len()].ends_with("RULE:[") {
            return None;
        }
        Some((label, &target[..target.find(')')?]))
    })
}

/// Returns the anchor of each Markdown heading.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings.map(|heading| {
        let words = heading.replace(|it: char| !it.is_alphanumeric() && !" -_".contains(it), "");
        words.trim().to_lowercase().replace(' ', "-")
    })
}

/// Returns the comment lines of a Rust file.
fn comments(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter_map(|line| line.split_once("//"));
    // Slashes that follow a colon are part of a URL, not the start of a comment.
    lines.filter_map(|(code, comment)| (!code.ends_with(':')).then_some(comment))
}

/// Returns the guarantee IDs in `text`, such as `J-12`.
fn ids(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
    let is_curve = |word: &str| word == "P-256";
    words.filter(move |word| !is_curve(word)).filter(|word| {
        word.split_once('-').is_some_and(|(area, number)| {
            area.len() == 1
                && area.bytes().all(|it| it.is_ascii_uppercase())
                && !number.is_empty()
                && number.bytes().all(|it| it.is_ascii_digit())
        })
    })
}

#[test]
fn link_targets_exist() {
    let mut broken = Vec::new();
    for (page, text) in files(&["md"]) {
        for (label, target) in links(&text) {
            let path = target.split('#').next().unwrap_or_default();
            if target.contains("://") {
                continue;
            }
            let file = match path {
                "" => page.clone(),
                path => page.with_file_name(path),
            };
            let code = std::fs::read_to_string(&file).unwrap_or_default();
            let name = label.trim_matches('`');
            // The label may name a function (usually a test) or a type.
            let is_name = path.ends_with(".rs") && !name.contains(['/', '.', ' ']);
            let name = name.rsplit("::").next().unwrap_or(name);
            let is_type = name.starts_with(|first: char| first.is_ascii_uppercase());
            let item = if is_type {
                name.to_owned()
            } else {
                format!("fn {name}")
            };
            let has_section = target
                .split_once('#')
                .is_none_or(|(_, anchor)| anchors(&code).any(|it| it == anchor));
            if !file.exists() || !has_section || is_name && !code.contains(&item) {
                broken.push(format!("{}: [{label}]({target})", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn every_page_is_within_two_links_of_the_readme() {
    let pages: BTreeMap<PathBuf, String> = files(&["md"])
        .into_iter()
        .map(|(page, text)| (page.canonicalize().expect("the page exists"), text))
        .collect();
    let first = root()
        .join("README.md")
        .canonicalize()
        .expect("README.md exists");
    let mut reached = BTreeSet::from([first]);
    for _ in 0..2 {
        let known = reached.iter().filter_map(|page| pages.get_key_value(page));
        let next: Vec<PathBuf> = known
            .flat_map(|(page, text)| {
                let dir = page.parent().expect("the page has a parent directory");
                let paths = links(text).filter_map(|(_, target)| target.split('#').next());
                paths.filter_map(move |path| dir.join(path).canonicalize().ok())
            })
            .collect();
        reached.extend(next);
    }
    // The handbook's table of contents is only used by mdbook.
    let unreached = pages.keys().filter(|page| !page.ends_with("SUMMARY.md"));
    let unreached: Vec<&PathBuf> = unreached.filter(|page| !reached.contains(*page)).collect();
    assert!(unreached.is_empty(), "{unreached:#?}");
}

#[test]
fn guarantee_ids_are_unique_and_cited_ids_exist() {
    let mut guarantees: BTreeMap<String, PathBuf> = BTreeMap::new();
    for (page, text) in files(&["md"]) {
        let rows = text.lines().filter_map(|line| line.strip_prefix("| "));
        for id in rows.filter_map(|row| ids(row.split(" |").next()?).next()) {
            if let Some(other) = guarantees.insert(id.to_owned(), page.clone()) {
                panic!(
                    "{id} is defined in both {} and {}",
                    other.display(),
                    page.display()
                );
            }
        }
    }
    assert!(
        guarantees.len() > 100,
        "found only {} guarantees",
        guarantees.len()
    );
    let mut unknown = Vec::new();
    for (file, text) in files(&["rs"]) {
        let cited = comments(&text).flat_map(ids);
        let undefined = cited.filter(|id| !guarantees.contains_key(*id));
        unknown.extend(undefined.map(|id| format!("{}: {id}", file.display())));
    }
    assert!(unknown.is_empty(), "{}", unknown.join("\n"));
}

#[test]
fn files_mentioned_in_comments_and_pages_exist() {
    let known = files(&["md", "rs", "toml", "html", "js", "css", "json", "sh"]);
    let known: Vec<String> = known
        .iter()
        .map(|(path, _)| path.display().to_string())
        .collect();
    let mut unknown = Vec::new();
    for (file, text) in files(&["rs", "md"]) {
        let is_page = file.extension().is_some_and(|it| it == "md");
        let lines: Vec<&str> = if is_page {
            text.lines().collect()
        } else {
            comments(&text).collect()
        };
        let words = lines.into_iter().flat_map(|line| {
            line.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/._-".contains(letter))
        });
        for word in words.map(|word| word.trim_matches(['.', '/', '-'])) {
            // File references in Markdown pages are links, and a separate test checks those.
            let is_named_page = word.ends_with(".md") && !is_page;
            let is_file = is_named_page || word.ends_with(".rs") && word.contains('/');
            if is_file && !known.iter().any(|path| path.ends_with(&format!("/{word}"))) {
                unknown.push(format!("{}: {word}", file.display()));
            }
        }
    }
    assert!(unknown.is_empty(), "{}", unknown.join("\n"));
}

/// `doctest = false` saves build time in crates without examples, but it would silently skip any
/// example added later.
#[test]
fn examples_in_comments_are_run() {
    let sources = files(&["rs"]);
    for (manifest, text) in files(&["toml"]) {
        let source = manifest.with_file_name("src");
        for (path, code) in sources.iter().filter(|(path, _)| path.starts_with(&source)) {
            let comments = code.lines().map(str::trim_start).filter_map(|line| {
                line.strip_prefix("///")
                    .or_else(|| line.strip_prefix("//!"))
            });
            let fences = comments
                .map(str::trim)
                .filter(|line| line.starts_with("```"));
            // Look only at opening fences. Every second fence closes a block.
            let has_example = fences.step_by(2).any(|fence| fence != "```text");
            assert!(
                !has_example || !text.contains("doctest = false"),
                "{} has an example: remove `doctest = false` from {}",
                path.display(),
                manifest.display()
            );
        }
    }
}

/// Returns the top-level modules that `code` names in `crate::` paths.
fn imported_modules(code: &str) -> Vec<&str> {
    let is_ident_char = |letter: char| letter.is_alphanumeric() || letter == '_';
    let paths = code.split("crate::").skip(1).flat_map(|rest| {
        let group = rest.strip_prefix('{').and_then(|it| it.split(';').next());
        group.map_or(vec![rest], |group| group.split(',').collect())
    });
    paths
        .filter_map(|path| path.trim_start().split(|it| !is_ident_char(it)).next())
        .collect()
}

/// The large crates list their modules from the top layer to the bottom. If each module imports
/// only from the layers below it, there can be no cycles.
#[test]
fn modules_import_only_the_layers_below_them() {
    let sources = files(&["rs"]);
    let mut upward = Vec::new();
    for name in [
        "engine/store/replica",
        "nodes/cli",
        "nodes/daemons/datanode",
        "nodes/daemons/namenode",
    ] {
        let src = root().join(name).join("src");
        let lib = std::fs::read_to_string(src.join("lib.rs")).expect("read the crate root");
        let layers: Vec<&str> = lib
            .lines()
            .filter_map(|line| line.strip_prefix("//! * `")?.split('`').next())
            .collect();
        let depth_of = |module: &str| layers.iter().position(|layer| *layer == module);
        for (path, text) in &sources {
            let Some(top) = path.strip_prefix(&src).ok().and_then(|it| it.iter().next()) else {
                continue;
            };
            let module = top
                .to_str()
                .expect("the module name is valid UTF-8")
                .trim_end_matches(".rs");
            let is_test_only = lib.contains(&format!("#[cfg(test)]\nmod {module};"));
            if is_test_only || ["lib", "main"].contains(&module) || path.ends_with("tests.rs") {
                continue;
            }
            let depth = depth_of(module)
                .unwrap_or_else(|| panic!("{name}/src/lib.rs does not list `{module}`"));
            let code: String = text
                .lines()
                .take_while(|line| *line != "mod tests {")
                .filter(|line| !line.trim_start().starts_with("//"))
                .collect();
            for import in imported_modules(&code) {
                if depth_of(import).is_some_and(|other| other < depth) {
                    upward.push(format!("{} imports `{import}`", path.display()));
                }
            }
        }
    }
    assert!(upward.is_empty(), "{}", upward.join("\n"));
}

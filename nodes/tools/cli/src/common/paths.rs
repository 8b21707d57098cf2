//! String-based path manipulation, following the rules of Hadoop's `Path`.

/// Returns the last component of a normalized path, which is empty for the root.
pub(crate) fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Returns the parent of a normalized path, or `None` for the root.
pub(crate) fn parent_of(path: &str) -> Option<&str> {
    match path.rsplit_once('/')? {
        ("", "") => None,
        ("", _) => Some("/"),
        (parent, _) => Some(parent),
    }
}

/// Appends `name` to a normalized directory path.
pub(crate) fn join(directory: &str, name: &str) -> String {
    match directory {
        "/" => format!("/{name}"),
        _ => format!("{directory}/{name}"),
    }
}

/// Returns a user's home directory, which is the base for relative paths.
pub(crate) fn home_of(user: &str) -> String {
    format!("/user/{user}")
}

/// Resolves `path` against `base`, and removes `//`, `.`, `..` and any trailing `/`.
pub(crate) fn normalize(base: &str, path: &str) -> String {
    let mut names: Vec<&str> = Vec::new();
    let base = if path.starts_with('/') { "" } else { base };
    for name in base.split('/').chain(path.split('/')) {
        match name {
            "" | "." => {}
            ".." => {
                names.pop();
            }
            _ => names.push(name),
        }
    }
    format!("/{}", names.join("/"))
}

/// Hadoop's message for an empty path.
pub(crate) const EMPTY_PATH: &str = "Can not create a Path from an empty string";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_and_names() {
        assert_eq!(parent_of("/"), None);
        assert_eq!(parent_of("/a"), Some("/"));
        assert_eq!(parent_of("/a/b"), Some("/a"));
        assert_eq!((name_of("/"), name_of("/a/b")), ("", "b"));
        assert_eq!(join("/", "a"), "/a");
    }
}

//! Exit codes, and how a command reports that it failed.

/// Exit code of an invalid command line (Hadoop's).
pub(crate) const USAGE: i32 = 255;

/// Exit code of a command that failed.
pub(crate) const FAILED: i32 = 1;

/// An error with its causes. A cause that the text already contains is left out.
pub(crate) fn told(error: &anyhow::Error) -> String {
    error
        .chain()
        .map(ToString::to_string)
        .fold(String::new(), |text, cause| match text.is_empty() {
            true => cause,
            false if text.contains(&cause) => text,
            false => format!("{text}: {cause}"),
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{Context, anyhow};

    #[test]
    fn causes_are_told_once() {
        let error = Err::<(), _>(anyhow!("no such file"))
            .context("cannot read x: no such file")
            .context("no configuration")
            .unwrap_err();
        assert_eq!(
            told(&error),
            "no configuration: cannot read x: no such file"
        );
    }
}

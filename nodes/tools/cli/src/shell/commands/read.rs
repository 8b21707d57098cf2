//! `-cat`, `-text`, `-head` and `-tail`, which print file contents.

use crate::shell::context::Shell;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::Reader;
use crate::shell::fs::path::PathData;
use bytes::Bytes;
use hadal_client::Order;
use std::time::Duration;

/// Number of bytes that `-head` and `-tail` print.
const PREVIEW_BYTES: u64 = 1024;
/// Default polling interval for `-tail -f` when `-s` is not given. Hadoop also uses 5 s.
const FOLLOW_MS: u64 = 5000;
/// Magic bytes of the file formats that Hadoop's `-text` can decode but Hadal's cannot.
const UNSUPPORTED_FORMATS: [(&[u8], &str); 4] = [
    (b"\x1f\x8b", "gzip"),
    (b"SEQ", "sequence file"),
    (b"Obj\x01", "Avro"),
    (b"BZh", "bzip2"),
];

/// Prints the files that `arguments` expand to. Runs as `-text` if `text` is set, and as `-cat`
/// otherwise.
pub(crate) async fn print_all(
    shell: &Shell,
    arguments: &[String],
    text: bool,
) -> Result<(), Failure> {
    for path in shell.existing(arguments).await {
        if shell.should_stop() {
            break;
        }
        shell.report_error(print(shell, &path, text).await);
    }
    Ok(())
}

async fn print(shell: &Shell, path: &PathData, text: bool) -> Result<(), Failure> {
    let mut file = Reader::open(path).await?;
    if !text && let Some(mut parts) = file.parts(Order::Sequential) {
        while let Some(part) = parts.next_part().await.at(&path.display_path)? {
            shell.console.pieces(&part.pieces);
        }
        return Ok(());
    }
    let mut first = text;
    while let Some(bytes) = file.next().await? {
        if std::mem::replace(&mut first, false)
            && let Some(format_name) = encoding(&bytes)
        {
            return Err(Failure::unsupported(&format!(
                "-text on `{}' ({format_name} format)",
                path.display_path
            )));
        }
        shell.console.bytes(&bytes);
    }
    Ok(())
}

fn encoding(bytes: &Bytes) -> Option<&'static str> {
    let found = UNSUPPORTED_FORMATS
        .iter()
        .find(|(magic, _)| bytes.starts_with(magic));
    found.map(|(_, format_name)| *format_name)
}

/// Resolves the argument of `-head` or `-tail`, which FsShell does not treat as a pattern.
async fn single_file_argument(shell: &Shell) -> Result<PathData, Failure> {
    let path = shell.lookup_literal(&shell.args.args[0]).await?;
    path.require()?;
    Ok(path)
}

/// Runs `-head`.
pub(crate) async fn head(shell: &Shell) -> Result<(), Failure> {
    let path = single_file_argument(shell).await?;
    let mut file = Reader::open(&path).await?;
    let mut remaining = usize::try_from(PREVIEW_BYTES).expect("the preview size fits in a usize");
    while remaining > 0 {
        let Some(mut bytes) = file.next().await? else {
            break;
        };
        bytes.truncate(remaining);
        remaining -= bytes.len();
        shell.console.bytes(&bytes);
    }
    Ok(())
}

/// Runs `-tail`.
pub(crate) async fn tail(shell: &Shell) -> Result<(), Failure> {
    let pause: i64 = match shell.args.value("s") {
        Some(text) => shell.number(
            text,
            "Illegal sleep interval, expected a number of milliseconds",
        )?,
        None => 0,
    };
    let pause = if pause > 0 {
        pause.unsigned_abs()
    } else {
        FOLLOW_MS
    };
    let path = single_file_argument(shell).await?;
    let mut file = Reader::open(&path).await?;
    file.start_at(file.length.saturating_sub(PREVIEW_BYTES))?;
    print_rest(shell, &mut file).await?;
    if shell.args.has("f") {
        follow(shell, &path, file, Duration::from_millis(pause)).await?;
    }
    Ok(())
}

async fn print_rest(shell: &Shell, file: &mut Reader) -> Result<(), Failure> {
    while let Some(bytes) = file.next().await? {
        shell.console.bytes(&bytes);
    }
    Ok(())
}

/// Prints data as it is appended to `path`. Like `tail -F`, this reopens the path on every poll, so
/// that it keeps working when a log file is truncated or rotated.
async fn follow(
    shell: &Shell,
    path: &PathData,
    mut file: Reader,
    pause: Duration,
) -> Result<(), Failure> {
    let warn = |message: &str| {
        shell
            .console
            .error(format!("tail: {}: {message}", path.display_path))
    };
    let mut is_missing = false;
    loop {
        shell.console.flush();
        tokio::time::sleep(pause).await;
        let mut next = match Reader::open(path).await {
            Err(Failure::NotFound(_)) => {
                if !std::mem::replace(&mut is_missing, true) {
                    warn("has become inaccessible: No such file or directory");
                }
                continue;
            }
            opened => opened?,
        };
        is_missing = false;
        if next.inode != file.inode {
            // Print anything that was appended to the old file before it was renamed.
            match file.resume().await {
                Ok(()) => print_rest(shell, &mut file).await?,
                Err(Failure::NotFound(_)) => {}
                Err(failure) => return Err(failure),
            }
            warn("has been replaced; following new file");
        } else if next.length < file.position {
            warn("file truncated");
        } else {
            next.start_at(file.position)?;
        }
        print_rest(shell, &mut next).await?;
        file = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_files_are_detected_by_magic_bytes() {
        let detect = |bytes: &'static [u8]| encoding(&Bytes::from_static(bytes));
        assert_eq!(detect(b"\x1f\x8b\x08"), Some("gzip"));
        assert_eq!(detect(b"SEQ\x06org"), Some("sequence file"));
        assert_eq!(detect(b"plain"), None);
    }
}

//! Implements `dfsadmin -metasave`, which writes a human-readable dump of block and DataNode state
//! to a file.

use crate::node::Node;
use hadal_blocks::MetasaveCursor;
use hadal_env::{Disk, DiskError, Env, File, OpenOptions};
use hadal_proto::admin::Response;
use hadal_proto::{Fault, FaultClass};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The size of each write, in bytes.
const PIECE: usize = 1 << 20;

/// Returns the path for the named file. The name must not escape the directory or refer to an audit
/// log.
fn path_of(dir: &Path, name: &str) -> Result<PathBuf, Fault> {
    let is_name = !matches!(name, "" | "." | "..") && !name.contains(['/', '\0']);
    let is_audit_log = name.contains("-audit.log");
    if is_name && !is_audit_log {
        Ok(dir.join(name))
    } else {
        Err(Fault::new(
            FaultClass::InvalidArgument,
            format!(
                "`{name}': metasave writes to the NameNode's log directory; specify a plain file name that is not an audit log"
            ),
        ))
    }
}

/// Overwrites the file `name` in the log directory. Other calls are served in the meantime, so the
/// result is not a consistent snapshot.
pub(crate) async fn run<E: Env>(node: Rc<Node<E>>, name: String) -> Result<Response, Fault> {
    let path = path_of(&node.config.log_dir, &name)?;
    let mut cursor = MetasaveCursor::default();
    // On a standby, this fails before anything is written.
    let mut text = part(&node, &mut cursor)?.unwrap_or_default();
    let file = create(node.env.disk(), &path).await.map_err(disk_fault)?;
    let mut written = 0;
    loop {
        let next_part = part(&node, &mut cursor)?;
        let is_last = next_part.is_none();
        text += &next_part.unwrap_or_default();
        if text.len() >= PIECE || is_last {
            for piece in text.as_bytes().chunks(PIECE) {
                let mut buf = node.env.disk().buf(PIECE).await;
                buf.as_mut()[..piece.len()].copy_from_slice(piece);
                let (outcome, _) = file.write_at(buf, 0..piece.len(), written).await;
                outcome.map_err(disk_fault)?;
                written += piece.len() as u64;
            }
            text.clear();
        }
        if is_last {
            let path = path.display().to_string();
            return Ok(Response::Saved { path });
        }
        node.env.yield_now().await;
    }
}

fn part<E: Env>(node: &Node<E>, cursor: &mut MetasaveCursor) -> Result<Option<String>, Fault> {
    let slot = node.namesystem.borrow();
    let starting = || Fault::new(FaultClass::Retry, "the NameNode is starting; try again");
    slot.as_ref().ok_or_else(starting)?.metasave_part(cursor)
}

async fn create<D: Disk>(disk: &D, path: &Path) -> Result<D::File, DiskError> {
    if let Some(dir) = path.parent() {
        disk.create_dir_all(dir).await?;
    }
    let file = disk.open(path, OpenOptions::create()).await?;
    file.truncate(0).await?;
    Ok(file)
}

fn disk_fault(error: DiskError) -> Fault {
    Fault::new(FaultClass::DiskFailed, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_escape_the_log_directory() {
        let dir = Path::new("/logs");
        assert_eq!(path_of(dir, "a.txt").unwrap(), Path::new("/logs/a.txt"));
        for name in [
            "",
            ".",
            "..",
            "../a",
            "/etc/passwd",
            "a/b",
            "nn1-audit.log.1",
        ] {
            let fault = path_of(dir, name).unwrap_err();
            assert_eq!(fault.class, FaultClass::InvalidArgument, "{name}");
        }
    }
}

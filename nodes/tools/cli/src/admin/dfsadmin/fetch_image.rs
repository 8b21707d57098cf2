//! `dfsadmin -fetchImage DIR`: downloads the active NameNode's latest image to a local file.

use crate::common::operator::Operator;
use crate::common::signals::Signals;
use anyhow::{Context, Result, bail};
use hadal_namenode::{NamenodePeer, fetch_image};
use hadal_quic::host;
use hadal_shard::{ShardOptions, run_on_this_thread};
use serde_json::json;
use std::fs::{File, Permissions};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Downloads the image, keeping the file name that it has on the NameNode. The image is verified
/// both in transit and on disk.
pub(crate) async fn run(operator: &Operator, dir: &Path) -> Result<i32> {
    let active = operator.active().await?;
    let from = NamenodePeer {
        name: active.id.clone(),
        address: active.address.clone(),
    };
    let identity = hadal_client_core::login::identity(&operator.config)?;
    let transport = hadal_launcher::process::transport(&operator.config.cluster);
    store_hdfs::durable::create_dir(dir)
        .with_context(|| format!("cannot create directory {}", dir.display()))?;
    // Download to a private directory first, because another command may be fetching the same image
    // to the same destination.
    let staging = tempfile::Builder::new()
        .prefix(".fetchImage.")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(dir)
        .with_context(|| format!("cannot write to {}", dir.display()))?;
    let into = staging.path().to_owned();
    // The download runs on a shard, which needs its own thread.
    let download_thread = std::thread::spawn(move || {
        run_on_this_thread(ShardOptions::new("fetch-image"), |shard| async move {
            let any = (host::wildcard_for(&from.address), 0).into();
            let net = hadal_launcher::process::endpoint(any, &identity, &transport, false)?;
            let env = shard.env(net);
            anyhow::Ok(fetch_image(&env, &into, &from, 0).await?)
        })
    });
    let mut signals = Signals::listen()?;
    let fetched = tokio::select! {
        fetched = tokio::task::spawn_blocking(move || download_thread.join()) => fetched?,
        code = signals.next() => return Ok(code),
    };
    let fetched =
        fetched.map_err(|_| anyhow::anyhow!("the image download thread panicked"))???;
    let Some(image) = fetched.image else {
        bail!(
            "{} has no image yet: create one with `hadal dfsadmin -safemode enter' followed by `-saveNamespace'",
            active.id
        );
    };
    let name = hadal_namenode::image_name(image.txid);
    let path = dir.join(&name);
    let staged = staging.path().join(&name);
    // An image contains the keys for delegation tokens.
    File::options()
        .read(true)
        .custom_flags(nix::libc::O_NOFOLLOW)
        .open(&staged)
        .and_then(|file| file.set_permissions(Permissions::from_mode(0o600)))
        .and_then(|()| std::fs::rename(&staged, &path))
        .with_context(|| format!("cannot create {}", path.display()))?;
    if operator.console.json {
        operator.console.json(&json!({
            "image": path.display().to_string(),
            "txid": image.txid.0,
            "bytes": image.length,
            "namenode": active.id,
        }));
    } else {
        operator.console.line(format!(
            "{}: {} bytes from {}, at txid {}",
            path.display(),
            image.length,
            active.id,
            image.txid
        ));
        if !dir.join("VERSION").exists() {
            operator.console.line(format!(
                "This checkpoint lacks any later changes. To restore from it, you also need the file VERSION from a NameNode's namenode.dir: copy that to {} once.",
                dir.display()
            ));
        }
    }
    Ok(0)
}

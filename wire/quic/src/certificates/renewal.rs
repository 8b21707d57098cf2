//! Renews certificates in place.

use crate::certificates::certificate::{Holder, details, holder, role_name};
use crate::certificates::credentials::read_pem;
use crate::certificates::pki::{ClusterCa, PkiError, Validity, file, sync_dir, write_new};
use hadal_types::Principal;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use std::fs;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

const DAY_S: i64 = 24 * 3600;

/// Lists the nodes and users that have a certificate in `dir`. Each entry includes the file name
/// without `.pem`. Other files are skipped.
///
/// # Errors
/// Returns [`PkiError::File`] if the directory cannot be read.
pub fn holders(dir: &Path) -> Result<Vec<(String, Principal)>, PkiError> {
    let unreadable = |source| file("read", dir, source);
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some(name) = name.and_then(|name| name.strip_suffix(".pem"))
            && let Ok((_, holder)) = read(&path)
        {
            found.push((name.to_owned(), holder.principal));
        }
    }
    found.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(found)
}

/// Reads a certificate and its holder from a file.
pub(crate) fn read(path: &Path) -> Result<(CertificateDer<'static>, Holder), PkiError> {
    let unusable = |detail: String| PkiError::NoCertificate {
        path: path.to_owned(),
        detail,
    };
    let text = read_pem(path).map_err(|source| file("read", path, source))?;
    let certificate = CertificateDer::from_pem_slice(text.as_bytes())
        .map_err(|error| unusable(error.to_string()))?;
    let holder = holder(&certificate).map_err(|error| unusable(error.to_string()))?;
    Ok((certificate, holder))
}

/// Atomically replaces a file. Ownership is preserved, because the node may run as a different user
/// than this process.
pub(crate) fn replace(path: &Path, content: &str, secret: bool) -> Result<(), PkiError> {
    let new = path.with_extension("pem.new");
    // Remove any temporary file left by an interrupted renewal.
    fs::remove_file(&new).ok();
    let written = write_new(&new, content, secret)?;
    let owner = |path: &Path| fs::metadata(path).map(|file| (file.uid(), file.gid()));
    if let Ok((user, group)) = owner(path)
        && owner(&new).is_ok_and(|new_owner| new_owner != (user, group))
    {
        // The name may lead elsewhere by now, if that user can write to the directory.
        fchown(&written, Some(user), Some(group))
            .map_err(|source| file("preserve the owner of", path, source))?;
    }
    fs::rename(&new, path).map_err(|source| file("replace", path, source))
}

impl ClusterCa {
    /// Issues a new certificate and key for the holder of `NAME.pem` in `dir`, replacing `NAME.pem`
    /// and `NAME-key.pem`. The new certificate keeps the same alternative names. It is valid for
    /// `days` days, which defaults to the old certificate's validity period. Running nodes pick it
    /// up automatically. Returns the holder.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if the old certificate is unusable or the files cannot be replaced.
    pub fn renew(&self, dir: &Path, name: &str, days: Option<u32>) -> Result<Principal, PkiError> {
        self.renew_with(dir, name, days, &[])
    }

    /// Like [`Self::renew`], but replaces the alternative names with `sans`, unless that is empty.
    ///
    /// # Errors
    /// See [`Self::renew`].
    pub fn renew_with(
        &self,
        dir: &Path,
        name: &str,
        days: Option<u32>,
        sans: &[String],
    ) -> Result<Principal, PkiError> {
        let path = dir.join(format!("{name}.pem"));
        let (certificate, holder) = read(&path)?;
        let mut names = details(&certificate)
            .map_err(|detail| PkiError::NoCertificate {
                path: path.clone(),
                detail,
            })?
            .names;
        if !sans.is_empty() {
            names = sans.to_vec();
        }
        let Principal { role, name: owner } = &holder.principal;
        names.retain(|name| *name != role_name(*role));
        let old_validity_days = (holder.not_after_s - holder.not_before_s) / DAY_S;
        let days = days.unwrap_or_else(|| u32::try_from(old_validity_days).unwrap_or(1).max(1));
        let issued = self.issue(*role, owner, &names, Validity::days(days))?;
        replace(&dir.join(format!("{name}-key.pem")), &issued.key_pem, true)?;
        replace(&path, &issued.certificate_pem, false)?;
        sync_dir(dir)?;
        Ok(holder.principal)
    }
}

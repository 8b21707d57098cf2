//! Certificate revocation. The CA signs a list of revoked serial numbers (RFC 5280, 5).

use crate::certificates::certificate::{details, strip_leading_zeros};
use crate::certificates::credentials::read_pem;
use crate::certificates::pki::{
    CA_VALIDITY_DAYS, CRL_FILE, ClusterCa, PkiError, file, generate, sync_dir,
};
use crate::certificates::renewal::{read, replace};
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

/// Maps each serial number to its revocation time, in seconds since the Unix epoch.
type Revoked = BTreeMap<Vec<u8>, u64>;

impl ClusterCa {
    /// Returns the serial number of the certificate at `path`.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if the certificate is unreadable or was not issued by this CA.
    pub fn serial_of(&self, path: &Path) -> Result<Vec<u8>, PkiError> {
        let (certificate, _) = read(path)?;
        let details = details(&certificate).map_err(|detail| PkiError::NoCertificate {
            path: path.to_owned(),
            detail,
        })?;
        if details.issuer != self.name {
            return Err(PkiError::ForeignCertificate {
                path: path.to_owned(),
            });
        }
        Ok(details.serial)
    }

    /// Returns whether the revocation list in `dir` includes the certificate at `path`.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if either file is unreadable or invalid.
    pub fn has_revoked(&self, dir: &Path, path: &Path) -> Result<bool, PkiError> {
        let revoked = self.revoked(&dir.join(CRL_FILE))?;
        match self.serial_of(path) {
            Ok(serial) => Ok(revoked.contains_key(&serial)),
            Err(PkiError::ForeignCertificate { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Adds certificates to the revocation list `crl.pem` in `dir` and returns its path. Nodes and
    /// clients reject these certificates once the file has been placed next to their `ca.pem`.
    ///
    /// # Errors
    /// Returns a [`PkiError`] if the list cannot be read, signed or written.
    pub fn revoke(&self, dir: &Path, serials: &[Vec<u8>]) -> Result<PathBuf, PkiError> {
        let path = dir.join(CRL_FILE);
        let mut revoked = self.revoked(&path)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_s = now.map_or(0, |now| now.as_secs());
        for serial in serials {
            let serial = strip_leading_zeros(serial).to_vec();
            revoked.entry(serial).or_insert(now_s);
        }
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        let at = |seconds| epoch + Duration::from_secs(seconds);
        let revoked = revoked
            .into_iter()
            .map(|(serial, since_s)| RevokedCertParams {
                serial_number: SerialNumber::from(serial),
                revocation_time: at(since_s),
                reason_code: None,
                invalidity_date: None,
            });
        let list = CertificateRevocationListParams {
            this_update: at(now_s),
            // This field is never checked. A list stays in effect until it is replaced.
            next_update: at(now_s + u64::from(CA_VALIDITY_DAYS) * 24 * 3600),
            crl_number: SerialNumber::from(now_s),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let text = list.signed_by(&self.issuer).and_then(|list| list.pem());
        let text = text.map_err(|error| generate("revocation list", &error))?;
        replace(&path, &text, false)?;
        sync_dir(dir)?;
        Ok(path)
    }

    /// Reads the certificates that this CA has revoked so far.
    fn revoked(&self, path: &Path) -> Result<Revoked, PkiError> {
        let text = match read_pem(path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Revoked::new()),
            Err(error) => return Err(file("read", path, error)),
        };
        let corrupt = |detail: String| PkiError::Corrupt {
            path: path.to_owned(),
            what: "revocation list for this CA",
            detail,
        };
        let lists = CertificateRevocationListDer::pem_slice_iter(text.as_bytes());
        let lists: Result<Vec<_>, _> = lists.collect();
        let lists = lists.map_err(|error| corrupt(error.to_string()))?;
        let [list] = &*lists else {
            return Err(corrupt(format!("it contains {} lists", lists.len())));
        };
        let (_, list) = CertificateRevocationList::from_der(list)
            .map_err(|error| corrupt(error.to_string()))?;
        if list.issuer().as_raw() != self.name {
            return Err(corrupt("it was issued by a different CA".into()));
        }
        let entries = list.iter_revoked_certificates().map(|entry| {
            let since_s = u64::try_from(entry.revocation_date.timestamp()).unwrap_or(0);
            (strip_leading_zeros(entry.raw_serial()).to_vec(), since_s)
        });
        Ok(entries.collect())
    }
}

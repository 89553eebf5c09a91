//! Generates a certificate authority and node certificates.
//!
//! ```text
//! <ca>/ca.pem          the authority; every node has a copy
//! <ca>/ca-key.pem      its key; belongs on no node
//! <node>/ca.pem        copy of the authority
//! <node>/node.pem      the node's certificate
//! <node>/node-key.pem  its key
//! ```
//!
//! Keys use P-256 and are readable only by their owner.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    net::IpAddr,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use abide_tls::Authorities;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use time::OffsetDateTime;

use crate::{
    error::PeerError,
    identity::NodeId,
    settings::TlsFiles,
    subject::{ANY_NODE, name_of},
    tls::{check_chain, read_pem, unusable},
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
pub const CA_VALIDITY: Duration = Duration::from_secs(10 * 365 * DAY.as_secs());
pub const NODE_VALIDITY: Duration = Duration::from_secs(365 * DAY.as_secs());

/// Certificates are backdated by this much to tolerate clock skew.
const CLOCK_SKEW: Duration = Duration::from_secs(60 * 60);
/// Name of every authority made here; [`create_node`] relies on it.
const CA_NAME: &str = "abide cluster authority";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertOptions {
    pub validity: Duration,
    pub force: bool,
}

impl CertOptions {
    #[must_use]
    pub fn for_ca() -> Self {
        Self { validity: CA_VALIDITY, force: false }
    }

    #[must_use]
    pub fn for_node() -> Self {
        Self { validity: NODE_VALIDITY, force: false }
    }
}

/// Writes a new authority to `ca.pem` and `ca-key.pem`, creating `dir` if needed.
///
/// # Errors
/// [`PeerError::Exists`] if a file exists and is not to be replaced, [`PeerError::File`], [`PeerError::Generate`].
pub fn create_ca(dir: &Path, options: CertOptions) -> Result<(), PeerError> {
    let paths = [dir.join("ca-key.pem"), dir.join("ca.pem")];
    refuse_existing(&paths, options)?;
    let key = KeyPair::generate().map_err(failed)?;
    let mut params = ca_params();
    validity(&mut params, options)?;
    let certificate = params.self_signed(&key).map_err(failed)?;
    make_dir(dir)?;
    write(&paths[0], &key.serialize_pem(), 0o600, options)?;
    write(&paths[1], &certificate.pem(), 0o644, options)
}

/// Issues a node certificate from the authority in `ca`, creating `dir` if needed.
///
/// Without `node`, the certificate is valid for any node. `hosts` are additional names for other programs; nodes ignore
/// them.
///
/// # Errors
/// [`PeerError::Exists`] if a file exists and `force` is off. [`PeerError::Foreign`] if the authority does not come
/// from [`create_ca`] or does not match its key.
pub fn create_node(
    dir: &Path,
    ca: &Path,
    node: Option<NodeId>,
    hosts: &[String],
    options: CertOptions,
) -> Result<TlsFiles, PeerError> {
    let files = TlsFiles::in_dir(dir);
    let copies_ca = dir.canonicalize().ok() != ca.canonicalize().ok();
    refuse_existing(&[files.key.clone(), files.certificate.clone()], options)?;
    if copies_ca {
        refuse_existing(std::slice::from_ref(&files.ca), options)?;
    }

    let ca_path = ca.join("ca.pem");
    let ca_key_path = ca.join("ca-key.pem");
    let broken = |path: &Path, reason: String| PeerError::Material { path: path.to_path_buf(), reason };
    let ca_pem = read_pem(&ca_path)?;
    let ca_key =
        KeyPair::from_pem(&read_pem(&ca_key_path)?).map_err(|error| broken(&ca_key_path, error.to_string()))?;

    let key = KeyPair::generate().map_err(failed)?;
    let mut params = node_params(node, hosts)?;
    validity(&mut params, options)?;
    let issuer = Issuer::new(ca_params(), &ca_key);
    let certificate = params.signed_by(&key, &issuer).map_err(failed)?;

    // The issuer was rebuilt from the key alone, so verify the result against the authority.
    let roots = Authorities::read(&ca_path).map_err(|error| unusable(&ca_path, error))?.roots();
    let requested = TlsFiles { ca: ca_path, ..files.clone() };
    match check_chain(&requested, &roots, &[certificate.der().clone()]) {
        // The caller chose the validity period.
        Ok(()) | Err(PeerError::Expired { .. } | PeerError::NotYetValid { .. }) => {}
        Err(error) => return Err(error),
    }

    make_dir(dir)?;
    if copies_ca {
        write(&files.ca, &ca_pem, 0o644, options)?;
    }
    write(&files.key, &key.serialize_pem(), 0o600, options)?;
    write(&files.certificate, &certificate.pem(), 0o644, options)?;
    Ok(files)
}

fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = name(CA_NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn node_params(node: Option<NodeId>, hosts: &[String]) -> Result<CertificateParams, PeerError> {
    let node = node.map_or_else(|| ANY_NODE.to_owned(), name_of);
    let mut params = CertificateParams::default();
    params.distinguished_name = name(&node);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    for host in std::iter::once(&node).chain(hosts) {
        params.subject_alt_names.push(match host.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(host.as_str().try_into().map_err(failed)?),
        });
    }
    Ok(params)
}

fn name(common: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common);
    name
}

fn validity(params: &mut CertificateParams, options: CertOptions) -> Result<(), PeerError> {
    let now = OffsetDateTime::now_utc();
    let out_of_range = || PeerError::Generate { reason: "the validity is too long".to_owned() };
    let validity = options.validity.try_into().map_err(|_| out_of_range())?;
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now.checked_add(validity).ok_or_else(out_of_range)?;
    Ok(())
}

fn failed(error: rcgen::Error) -> PeerError {
    PeerError::Generate { reason: error.to_string() }
}

fn refuse_existing(paths: &[PathBuf], options: CertOptions) -> Result<(), PeerError> {
    match paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        Some(path) if !options.force => Err(PeerError::Exists { path: path.clone() }),
        _ => Ok(()),
    }
}

fn make_dir(dir: &Path) -> Result<(), PeerError> {
    fs::create_dir_all(dir).map_err(|error| PeerError::file("create", dir, error))
}

/// Writes atomically, so that a reloading node never reads a partial file.
fn write(path: &Path, content: &str, mode: u32, options: CertOptions) -> Result<(), PeerError> {
    let new = path.with_extension("pem.tmp");
    let write = || {
        match fs::remove_file(&new) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&new)?;
        file.write_all(content.as_bytes())?;
        file.sync_all()?;
        if options.force {
            fs::rename(&new, path)
        } else {
            // Unlike a rename, a link fails if the file has appeared meanwhile.
            fs::hard_link(&new, path)?;
            fs::remove_file(&new)
        }
    };
    write().map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => PeerError::Exists { path: path.to_path_buf() },
        _ => PeerError::file("write", path, error),
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::tls::TlsStore;

    #[test]
    fn certificate_is_valid_for_its_node() {
        let dir = tempfile::tempdir().unwrap();
        create_ca(dir.path(), CertOptions::for_ca()).unwrap();
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let node = dir.path().join("1");
        let files = create_node(&node, dir.path(), Some(1), &hosts, CertOptions::for_node()).unwrap();
        assert_eq!(files, TlsFiles::in_dir(&node));
        TlsStore::open(files.clone(), None).unwrap();
        TlsStore::open(files.clone(), Some(1)).unwrap();
        assert_eq!(TlsStore::open(files.clone(), Some(2)).err().unwrap().code(), "PE009");
        for key in [files.key, dir.path().join("ca-key.pem")] {
            assert_eq!(fs::metadata(key).unwrap().permissions().mode() & 0o777, 0o600);
        }
        let any = create_node(&dir.path().join("any"), dir.path(), None, &[], CertOptions::for_node()).unwrap();
        TlsStore::open(any, Some(7)).unwrap();
        // One folder for all serves a single machine.
        let same = create_node(dir.path(), dir.path(), None, &[], CertOptions::for_node()).unwrap();
        TlsStore::open(same, Some(7)).unwrap();
    }

    #[test]
    fn existing_files_are_kept_unless_forced() {
        let dir = tempfile::tempdir().unwrap();
        create_ca(dir.path(), CertOptions::for_ca()).unwrap();
        let first = read_pem(&dir.path().join("ca.pem")).unwrap();
        assert_eq!(create_ca(dir.path(), CertOptions::for_ca()).unwrap_err().code(), "PE011");
        assert_eq!(read_pem(&dir.path().join("ca.pem")).unwrap(), first);
        create_ca(dir.path(), CertOptions { force: true, ..CertOptions::for_ca() }).unwrap();
        assert_ne!(read_pem(&dir.path().join("ca.pem")).unwrap(), first);

        let node = dir.path().join("node");
        create_node(&node, dir.path(), None, &[], CertOptions::for_node()).unwrap();
        assert_eq!(create_node(&node, dir.path(), None, &[], CertOptions::for_node()).unwrap_err().code(), "PE011");
        create_node(&node, dir.path(), None, &[], CertOptions { force: true, ..CertOptions::for_node() }).unwrap();
        assert!(!node.join("node.pem.tmp").exists());
    }

    #[test]
    fn expired_and_foreign_certificates_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        create_ca(dir.path(), CertOptions::for_ca()).unwrap();
        let expired = CertOptions { validity: Duration::ZERO, force: false };
        let files = create_node(&dir.path().join("expired"), dir.path(), None, &[], expired).unwrap();
        std::thread::sleep(Duration::from_millis(1_100));
        assert_eq!(TlsStore::open(files, None).err().unwrap().code(), "PE006");

        let other = dir.path().join("other");
        create_ca(&other, CertOptions::for_ca()).unwrap();
        let mut files = create_node(&dir.path().join("node"), dir.path(), None, &[], CertOptions::for_node()).unwrap();
        files.ca = other.join("ca.pem");
        assert_eq!(TlsStore::open(files.clone(), None).err().unwrap().code(), "PE008");
        fs::copy(dir.path().join("ca-key.pem"), other.join("ca-key.pem")).unwrap();
        assert_eq!(
            create_node(&dir.path().join("bad"), &other, None, &[], CertOptions::for_node()).unwrap_err().code(),
            "PE008"
        );

        fs::write(&files.certificate, "nonsense").unwrap();
        assert_eq!(TlsStore::open(files.clone(), None).err().unwrap().code(), "PE005");
        fs::remove_file(&files.certificate).unwrap();
        assert_eq!(TlsStore::open(files, None).err().unwrap().code(), "PE004");
    }
}

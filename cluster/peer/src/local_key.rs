//! Authenticates the nodes that one user runs on one machine, without certificates.
//!
//! All of them read the same private key from a file that only the user can read. Both ends of a TLS 1.3 connection
//! present its raw public key (RFC 7250), and accept no other. Each connection reads the file again, so the nodes still
//! agree after it was deleted.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
    sync::Arc,
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
    client::{
        AlwaysResolvesClientRawPublicKeys, Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::verify_tls13_signature_with_raw_key,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime},
    server::{
        AlwaysResolvesServerRawPublicKeys,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};

use crate::{error::PeerError, tls::provider};

/// The protocol id with which a client announces the local key instead of a certificate.
pub(crate) const LOCAL_ALPN: &[u8] = b"abide-local";
/// The bytes before the seed of an Ed25519 key in PKCS #8 (RFC 8410).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const SEED_BYTES: usize = 32;

/// The key, which also verifies the other end of a connection.
#[derive(Clone, Debug)]
pub(crate) struct LocalKey(Arc<CertifiedKey>);

impl LocalKey {
    pub(crate) fn read_or_create(path: &Path) -> Result<Self, PeerError> {
        if !path.exists() {
            create(path).map_err(|error| PeerError::file("write", path, error))?;
        }
        Self::read(path)
    }

    pub(crate) fn read(path: &Path) -> Result<Self, PeerError> {
        let unreadable = |error| PeerError::file("read", path, error);
        let unusable = |reason: &str| PeerError::LocalKey { path: path.to_path_buf(), reason: reason.to_owned() };

        let mut file = File::open(path).map_err(unreadable)?;
        if file.metadata().map_err(unreadable)?.permissions().mode() & 0o077 != 0 {
            return Err(unusable("other users have access to it"));
        }
        let mut der = Vec::new();
        file.read_to_end(&mut der).map_err(unreadable)?;

        let private = provider().key_provider.load_private_key(PrivatePkcs8KeyDer::from(der).into());
        let private = private.map_err(|error| unusable(&error.to_string()))?;
        let public = private.public_key().ok_or_else(|| unusable("it has no public key"))?.to_vec();
        Ok(Self(Arc::new(CertifiedKey::new(vec![public.into()], private))))
    }

    pub(crate) fn client(&self) -> Result<Arc<ClientConfig>, rustls::Error> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.clone()))
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(self.0.clone())));
        config.alpn_protocols = vec![LOCAL_ALPN.to_vec()];
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok(Arc::new(config))
    }

    pub(crate) fn server(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::new(self.clone()))
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(self.0.clone())));
        config.alpn_protocols = vec![LOCAL_ALPN.to_vec()];
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    fn verify_key(&self, presented: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        if self.0.cert[0].as_ref() == presented.as_ref() { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }

    fn verify_signature(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let public = SubjectPublicKeyInfoDer::from(self.0.cert[0].as_ref());
        verify_tls13_signature_with_raw_key(message, &public, signature, &provider().signature_verification_algorithms)
    }
}

/// Writes a new key, unless another node has done so meanwhile.
fn create(path: &Path) -> io::Result<()> {
    let mut seed = [0; SEED_BYTES];
    provider().secure_random.fill(&mut seed).map_err(|_| io::Error::other("the system provides no random bytes"))?;
    if let Some(folder) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }

    let partial = path.with_extension(format!("{:016x}.tmp", fastrand::u64(..)));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
    let written = file.write_all(&[PKCS8_PREFIX, &seed].concat()).and_then(|()| file.sync_all());
    // Unlike a rename, a link keeps the key of a node that was faster.
    let linked = written.and_then(|()| fs::hard_link(&partial, path));
    fs::remove_file(&partial)?;
    match linked {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        linked => linked,
    }
}

fn tls12_is_disabled() -> rustls::Error {
    rustls::PeerIncompatible::Tls12NotOffered.into()
}

impl ServerCertVerifier for LocalKey {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify_key(presented).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(tls12_is_disabled())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_signature(message, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for LocalKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify_key(presented).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(tls12_is_disabled())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_signature(message, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConnection, Connection, ServerConnection};

    use super::*;
    use crate::tls::server_name;

    fn new_key() -> LocalKey {
        LocalKey::read_or_create(&tempfile::tempdir().unwrap().path().join("key")).unwrap()
    }

    fn handshake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<(), rustls::Error> {
        let mut from = Connection::from(ClientConnection::new(client, server_name())?);
        let mut to = Connection::from(ServerConnection::new(server)?);
        while from.is_handshaking() || to.is_handshaking() {
            let mut flight = Vec::new();
            while from.wants_write() {
                from.write_tls(&mut flight).unwrap();
            }
            to.read_tls(&mut flight.as_slice()).unwrap();
            to.process_new_packets()?;
            std::mem::swap(&mut from, &mut to);
        }
        Ok(())
    }

    /// The public key is no secret, because a node shows it to every client.
    #[test]
    fn handshake_with_only_the_public_key_fails_in_both_directions() {
        let key = new_key();
        let copy = LocalKey(Arc::new(CertifiedKey::new(key.0.cert.clone(), new_key().0.key.clone())));
        assert_eq!(handshake(key.client().unwrap(), key.server().unwrap()), Ok(()));

        let forged = Err(CertificateError::BadSignature.into());
        assert_eq!(handshake(copy.client().unwrap(), key.server().unwrap()), forged);
        assert_eq!(handshake(key.client().unwrap(), copy.server().unwrap()), forged);
    }

    #[test]
    fn key_file_is_private_and_survives_a_second_creation() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("abide/key");
        let first = LocalKey::read_or_create(&path).unwrap();
        create(&path).unwrap();
        assert_eq!(LocalKey::read(&path).unwrap().0.cert, first.0.cert);
        assert_eq!(fs::read_dir(folder.path().join("abide")).unwrap().count(), 1);

        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(LocalKey::read_or_create(&path).unwrap_err().code(), "PE013");
    }
}

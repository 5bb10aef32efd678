//! The TLS configuration.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio_rustls::rustls;

use crate::Options;

/// Reads the certificate files. Each new connection does so, and thereby picks up renewed ones.
pub(super) fn config(options: &Options) -> Result<ClientConfig, Box<dyn std::error::Error + Send + Sync>> {
    let read = |path: &std::path::Path| std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()));
    let chain = |pem: &[u8]| CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match &options.tls_ca {
        Some(path) => chain(&read(path)?)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    #[allow(deprecated)] // for its lack of post-quantum key exchange; the alternative needs a long build of C code
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let standard = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone()).build()?;
    let verifier = Arc::new(NodeVerifier { standard, private_ca: options.tls_ca.is_some() });
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13])?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    Ok(match (&options.tls_cert, &options.tls_key) {
        (Some(cert), Some(key)) => {
            builder.with_client_auth_cert(chain(&read(cert)?)?, PrivateKeyDer::from_pem_slice(&read(key)?)?)?
        }
        (None, None) => builder.with_no_client_auth(),
        _ => return Err("set both tls_cert and tls_key".into()),
    })
}

/// The standard verification, except that a node certificate of the cluster's own CA needs no host name.
#[derive(Debug)]
struct NodeVerifier {
    standard: Arc<WebPkiServerVerifier>,
    private_ca: bool,
}

type Signed = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_node = webpki::EndEntityCert::try_from(leaf)
            .is_ok_and(|cert| cert.valid_uri_names().any(|uri| uri.starts_with("idb:node:")));
        match self.standard.verify_server_cert(leaf, intermediates, name, ocsp, now) {
            // The name is checked last, so the chain is valid.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }))
                if self.private_ca && is_node =>
            {
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(&self, data: &[u8], cert: &CertificateDer<'_>, dss: &DigitallySignedStruct) -> Signed {
        self.standard.verify_tls12_signature(data, cert, dss)
    }

    fn verify_tls13_signature(&self, data: &[u8], cert: &CertificateDer<'_>, dss: &DigitallySignedStruct) -> Signed {
        self.standard.verify_tls13_signature(data, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

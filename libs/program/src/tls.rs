//! The cryptography behind every program's TLS.

use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};
use std::sync::Arc;

const HAS_DEFAULT_VERSIONS: &str = "the provider supports TLS 1.2 or 1.3";

/// Returns the process's provider. If it has none, this installs ring, which reqwest then uses too.
pub fn provider() -> Arc<CryptoProvider> {
    // Rustls deprecates ring because it has no post-quantum key exchange. The alternative, aws-lc, is a large C library
    // that every first build would have to compile.
    #[expect(deprecated)]
    let ring = rustls::crypto::ring::default_provider();

    // This fails only if a provider is already installed.
    let _ = ring.install_default();
    CryptoProvider::get_default().expect("a provider is installed").clone()
}

/// Begins a client's config, for TLS 1.2 and 1.3.
pub fn client() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect(HAS_DEFAULT_VERSIONS)
}

/// Begins a server's config, for TLS 1.2 and 1.3.
pub fn server() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect(HAS_DEFAULT_VERSIONS)
}

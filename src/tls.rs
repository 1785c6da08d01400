//! What the TLS server and the HTTP clients share (layer 1).

/// Makes ring the process's crypto provider, unless the program has chosen one. reqwest panics without any.
pub(crate) fn install_provider() {
    if rustls::crypto::CryptoProvider::get_default().is_none() {
        // Fails only if another thread was faster.
        let _ = rustls::crypto::ring::default_provider().install_default();
    }
}

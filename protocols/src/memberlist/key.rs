//! Encryption with the key that all speakers share: AES-128-GCM until MetalLB 0.13, AES-256-GCM since 0.14.
//!
//! ```text
//! version (1) | nonce (12 bytes) | ciphertext | tag (16 bytes)
//! ```

use std::fmt;
use std::sync::Arc;

use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, UnboundKey};
use ring::digest::{SHA256, digest};

use super::error::DecodeError;

/// Version 0 pads the plaintext; only nodes of protocol version 1 send it.
const VERSION: u8 = 1;

/// The number of bytes that encryption adds.
pub(super) const OVERHEAD: usize = 1 + NONCE_LEN + 16;

/// Must be random for each message: reusing a nonce breaks the encryption.
pub type Nonce = [u8; NONCE_LEN];

/// Decrypts messages of all releases, and encrypts like the last message that it has decrypted.
#[derive(Clone)]
pub struct Key {
    /// AES-128, AES-256.
    keys: Arc<[LessSafeKey; 2]>,
    is_long: bool,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

impl Key {
    /// Derives the key from `METALLB_ML_SECRET_KEY`. `None` if it is empty, which disables encryption.
    ///
    /// MetalLB computes `sha256.New().Sum(secret)[:16]`, which does not hash the secret but appends the hash of
    /// the empty string to it. Since 0.14, it takes 32 bytes.
    pub fn from_secret(secret: &[u8]) -> Option<Self> {
        if secret.is_empty() {
            return None;
        }
        let key = [secret, digest(&SHA256, b"").as_ref()].concat();
        let keys = [&AES_128_GCM, &AES_256_GCM].map(|algorithm| {
            let key = UnboundKey::new(algorithm, &key[..algorithm.key_len()]);
            LessSafeKey::new(key.expect("the key has the length of the algorithm"))
        });
        Some(Self {
            keys: Arc::new(keys),
            is_long: false,
        })
    }

    /// Whether it encrypts with AES-256.
    pub fn is_long(&self) -> bool {
        self.is_long
    }

    pub fn with_length(&self, is_long: bool) -> Self {
        Self {
            keys: self.keys.clone(),
            is_long,
        }
    }

    pub fn encrypt(&self, nonce: Nonce, header: &[u8], plaintext: &[u8]) -> Vec<u8> {
        let mut encrypted = Vec::with_capacity(OVERHEAD + plaintext.len());
        encrypted.push(VERSION);
        encrypted.extend(nonce);
        encrypted.extend(plaintext);
        let tag = self.keys[usize::from(self.is_long)]
            .seal_in_place_separate_tag(
                ring::aead::Nonce::assume_unique_for_key(nonce),
                Aad::from(header),
                &mut encrypted[1 + NONCE_LEN..],
            )
            .expect("messages are shorter than the 64 GiB that AES-GCM allows");
        encrypted.extend(tag.as_ref());
        encrypted
    }

    pub(super) fn decrypt(&mut self, header: &[u8], body: &[u8]) -> Result<Vec<u8>, DecodeError> {
        let Some(([VERSION, nonce @ ..], ciphertext)) =
            body.split_first_chunk::<{ 1 + NONCE_LEN }>()
        else {
            return Err(DecodeError::WrongKey);
        };
        for is_long in [self.is_long, !self.is_long] {
            let mut plaintext = ciphertext.to_vec();
            let nonce = ring::aead::Nonce::assume_unique_for_key(*nonce);
            let key = &self.keys[usize::from(is_long)];
            if let Ok(opened) = key.open_in_place(nonce, Aad::from(header), &mut plaintext) {
                let length = opened.len();
                plaintext.truncate(length);
                self.is_long = is_long;
                return Ok(plaintext);
            }
        }
        Err(DecodeError::WrongKey)
    }
}

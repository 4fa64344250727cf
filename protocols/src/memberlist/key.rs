//! Encryption with AES-GCM. All speakers share a secret, but MetalLB's releases [derive](Derivation) different keys from it.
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

/// How a key follows from `METALLB_ML_SECRET_KEY`.
///
/// Up to 0.16.1, MetalLB computes `sha256.New().Sum(secret)`, which does not hash the secret but appends the hash of the empty string to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Derivation {
    /// The first 16 bytes of that, as in MetalLB until 0.13. FerroLB's speakers start with this key.
    #[default]
    Short,
    /// The first 32 bytes, as in MetalLB 0.14 to 0.16.1.
    Long,
    /// The SHA-256 of the secret, as in MetalLB from 0.16.2 on.
    Hashed,
}

impl Derivation {
    pub const ALL: [Self; 3] = [Self::Short, Self::Long, Self::Hashed];

    fn key(self, secret: &[u8]) -> LessSafeKey {
        let appended = [secret, digest(&SHA256, b"").as_ref()].concat();
        let key = match self {
            Self::Short => UnboundKey::new(&AES_128_GCM, &appended[..16]),
            Self::Long => UnboundKey::new(&AES_256_GCM, &appended[..32]),
            Self::Hashed => UnboundKey::new(&AES_256_GCM, digest(&SHA256, secret).as_ref()),
        };
        LessSafeKey::new(key.expect("the key has the length of the algorithm"))
    }
}

/// Decrypts messages of all releases, and encrypts like the last message that it has decrypted.
#[derive(Clone)]
pub struct Key {
    /// By [`Derivation`].
    keys: Arc<[LessSafeKey; Derivation::ALL.len()]>,
    derivation: Derivation,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

impl Key {
    /// Derives the keys from `METALLB_ML_SECRET_KEY`. `None` if it is empty, which disables encryption.
    pub fn from_secret(secret: &[u8]) -> Option<Self> {
        (!secret.is_empty()).then(|| Self {
            keys: Arc::new(Derivation::ALL.map(|derivation| derivation.key(secret))),
            derivation: Derivation::default(),
        })
    }

    /// The derivation of the key that encrypts.
    pub fn derivation(&self) -> Derivation {
        self.derivation
    }

    pub fn with_derivation(&self, derivation: Derivation) -> Self {
        Self {
            keys: self.keys.clone(),
            derivation,
        }
    }

    pub fn encrypt(&self, nonce: Nonce, header: &[u8], plaintext: &[u8]) -> Vec<u8> {
        let mut encrypted = Vec::with_capacity(OVERHEAD + plaintext.len());
        encrypted.push(VERSION);
        encrypted.extend(nonce);
        encrypted.extend(plaintext);
        let tag = self.keys[self.derivation as usize]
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
        let last = self.derivation;
        let others = Derivation::ALL.into_iter().filter(|other| *other != last);
        for derivation in [last].into_iter().chain(others) {
            let mut plaintext = ciphertext.to_vec();
            let nonce = ring::aead::Nonce::assume_unique_for_key(*nonce);
            let key = &self.keys[derivation as usize];
            if let Ok(opened) = key.open_in_place(nonce, Aad::from(header), &mut plaintext) {
                let length = opened.len();
                plaintext.truncate(length);
                self.derivation = derivation;
                return Ok(plaintext);
            }
        }
        Err(DecodeError::WrongKey)
    }
}

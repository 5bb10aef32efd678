//! The ciphertext format of docs/field-encryption.md.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

use crate::{Code, Error, Result, net::random};

pub(super) const KEY_SIZE: usize = 32;
const VERSION: u8 = 1;
const KEY_ID_SIZE: usize = 16;
const HEADER_SIZE: usize = 1 + KEY_ID_SIZE;
const BLOCK_SIZE: usize = 16;
const MIN_SIZE: usize = HEADER_SIZE + NONCE_LEN + BLOCK_SIZE + 16;

/// The keys that are derived from one key's material and name.
pub(super) struct DataKey {
    header: Vec<u8>,
    cipher: LessSafeKey,
    nonce_key: hmac::Tag,
}

impl DataKey {
    pub fn derive(name: &str, material: &[u8]) -> Self {
        let derive = |purpose| mac(material, format!("{purpose}:{name}").as_bytes());
        let cipher = UnboundKey::new(&AES_256_GCM, derive("cipher").as_ref()).expect("SHA-256 has the size of a key");
        let header = [&[VERSION], &derive("id").as_ref()[..KEY_ID_SIZE]].concat();
        Self { header, cipher: LessSafeKey::new(cipher), nonce_key: derive("nonce") }
    }

    pub fn id(&self) -> String {
        hex(&self.header[1..])
    }

    pub fn seal_randomized(&self, plaintext: &[u8]) -> Vec<u8> {
        self.seal(&random()[..NONCE_LEN], plaintext)
    }

    /// Repeats a nonce only for the same field and plaintext.
    pub fn seal_deterministic(&self, field: &str, plaintext: &[u8]) -> Vec<u8> {
        let digest = mac(mac(self.nonce_key.as_ref(), field.as_bytes()).as_ref(), plaintext);
        self.seal(&digest.as_ref()[..NONCE_LEN], plaintext)
    }

    fn seal(&self, nonce: &[u8], plaintext: &[u8]) -> Vec<u8> {
        let mut padded = [plaintext, &[0x80]].concat();
        padded.resize(padded.len().next_multiple_of(BLOCK_SIZE), 0);
        let sealed = self.cipher.seal_in_place_append_tag(to_nonce(nonce), Aad::from(&self.header), &mut padded);
        sealed.expect("a value is smaller than the limit of AES-GCM");
        [&self.header[..], nonce, &padded].concat()
    }

    pub fn open(&self, ciphertext: &[u8]) -> Result<Vec<u8>> {
        key_id_of(ciphertext)?;
        let (header, rest) = ciphertext.split_at(HEADER_SIZE);
        let (nonce, mut sealed) = (to_nonce(&rest[..NONCE_LEN]), rest[NONCE_LEN..].to_vec());
        let padded = self.cipher.open_in_place(nonce, Aad::from(header), &mut sealed).map_err(|_| damaged())?;
        let end = padded.iter().rposition(|&byte| byte != 0).filter(|&end| padded[end] == 0x80).ok_or_else(damaged)?;
        Ok(padded[..end].to_vec())
    }
}

/// Checks the header of a ciphertext, and returns its key ID in hexadecimal.
pub(super) fn key_id_of(ciphertext: &[u8]) -> Result<String> {
    match ciphertext.first() {
        Some(&VERSION) if ciphertext.len() >= MIN_SIZE => Ok(hex(&ciphertext[1..HEADER_SIZE])),
        Some(&newer) if newer > VERSION => Err(Error::new(
            Code::UNSUPPORTED,
            format!("the ciphertext has the newer format {newer} (upgrade the client)"),
        )),
        _ => Err(damaged()),
    }
}

fn damaged() -> Error {
    Error::new(Code::BAD_CIPHERTEXT, "the ciphertext is damaged")
}

fn to_nonce(bytes: &[u8]) -> Nonce {
    Nonce::try_assume_unique_for_key(bytes).expect("it has the size of a nonce")
}

fn mac(key: &[u8], message: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

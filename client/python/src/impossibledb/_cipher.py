"""The ciphertext format of docs/field-encryption.md."""

from __future__ import annotations

import hmac
import os

from ._messages_gen import Code
from .errors import Error, _from_code

KEY_SIZE = 32
_VERSION = 1
_KEY_ID_SIZE = 16
_HEADER_SIZE = 1 + _KEY_ID_SIZE
_NONCE_SIZE = 12
_BLOCK_SIZE = 16
_MIN_SIZE = _HEADER_SIZE + _NONCE_SIZE + _BLOCK_SIZE + 16


class DataKey:
    """The keys that are derived from one key's material and name."""

    def __init__(self, name: str, material: bytes) -> None:
        try:
            from cryptography.hazmat.primitives.ciphers.aead import AESGCM
        except ImportError as error:
            raise ImportError("field encryption needs the extra impossibledb[encryption]") from error
        key_id = _mac(material, f"id:{name}".encode())[:_KEY_ID_SIZE]
        self.id = key_id.hex()
        self._header = bytes([_VERSION]) + key_id
        self._cipher = AESGCM(_mac(material, f"cipher:{name}".encode()))
        self._nonce_key = _mac(material, f"nonce:{name}".encode())

    def seal_randomized(self, plaintext: bytes) -> bytes:
        return self._seal(os.urandom(_NONCE_SIZE), plaintext)

    def seal_deterministic(self, field: str, plaintext: bytes) -> bytes:
        """Repeats a nonce only for the same field and plaintext."""
        return self._seal(_mac(_mac(self._nonce_key, field.encode()), plaintext)[:_NONCE_SIZE], plaintext)

    def _seal(self, nonce: bytes, plaintext: bytes) -> bytes:
        padded = plaintext + b"\x80" + bytes(_BLOCK_SIZE - 1 - len(plaintext) % _BLOCK_SIZE)
        return self._header + nonce + self._cipher.encrypt(nonce, padded, self._header)

    def open(self, ciphertext: bytes) -> bytes:
        from cryptography.exceptions import InvalidTag

        header, rest = ciphertext[:_HEADER_SIZE], ciphertext[_HEADER_SIZE:]
        try:
            marked = self._cipher.decrypt(rest[:_NONCE_SIZE], rest[_NONCE_SIZE:], header).rstrip(b"\0")
        except InvalidTag:
            raise _damaged() from None
        if not marked.endswith(b"\x80"):
            raise _damaged()
        return marked[:-1]


def key_id_of(ciphertext: bytes) -> str:
    """Checks the header of a ciphertext, and returns its key ID in hexadecimal."""
    if ciphertext and ciphertext[0] > _VERSION:
        raise _from_code(Code.UNSUPPORTED, f"the ciphertext has the newer format {ciphertext[0]} (upgrade the client)")
    if len(ciphertext) < _MIN_SIZE or ciphertext[0] != _VERSION:
        raise _damaged()
    return ciphertext[1:_HEADER_SIZE].hex()


def _damaged() -> Error:
    return _from_code(Code.BAD_CIPHERTEXT, "the ciphertext is damaged")


def _mac(key: bytes, message: bytes) -> bytes:
    return hmac.digest(key, message, "sha256")

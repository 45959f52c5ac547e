"""The keys that encrypt the gossip between nodes. One key encrypts, and any of them can decrypt.

Theory of operation: a frame contains the id of its key, the first bytes of a hash of the key, so a
node tries only that one. To replace a key without interruption, add the new one on all nodes, then
use it on all nodes, then remove the old one.
"""

from __future__ import annotations

import binascii
import hashlib
import secrets
from base64 import b64decode, b64encode
from collections.abc import Iterable

from peerupgrade.base.reading.texts import check_visible
from peerupgrade.errors import ConfigError, FrameError, FrameFault

KEY_BYTES = 32
ID_BYTES = 4
NONCE_BYTES = 12
TAG_BYTES = 16
_KEYS_MAX = 16


class Key:
    """One AES-256-GCM key for gossip.

    Its `id`, whose hexadecimal form is its `name`, is a short hash that does not reveal it.
    """

    __slots__ = ("_cipher", "_invalid", "_secret", "id", "name")

    def __init__(self, secret: bytes) -> None:
        # Imported here, because it takes 8 MB of memory that a node without gossip does not need.
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        assert len(secret) == KEY_BYTES
        self._invalid = InvalidTag
        self._secret = secret
        self._cipher = AESGCM(secret)
        self.id = hashlib.sha256(b"peerupgrade key " + secret).digest()[:ID_BYTES]
        self.name = self.id.hex()

    def __repr__(self) -> str:
        return f"Key({self.name})"  # never the secret

    @classmethod
    def new(cls) -> Key:
        """Generate a random key for encrypting the packets between nodes."""
        return cls(secrets.token_bytes(KEY_BYTES))

    @classmethod
    def from_text(cls, text: str) -> Key:
        """Parse a key from its base64 text, or raise `ConfigError`.

        The message does not repeat the text, because it may be a real key with a typo.
        """
        check_visible("the key", text)
        try:
            secret = b64decode(text.strip(), validate=True)
        except (binascii.Error, ValueError):
            secret = b""
        if len(secret) != KEY_BYTES:
            raise ConfigError(
                f"this is not a key: a key is {KEY_BYTES} bytes in base64",
                hint="generate one with `peerupgrade keygen`",
            )
        return cls(secret)

    def to_text(self) -> str:
        """Return the secret key in base64, as it is written to the keyring file."""
        return b64encode(self._secret).decode()

    def seal(self, nonce: bytes, plain: bytes, header: bytes) -> bytes:
        """Encrypt `plain`, and return it with a tag that also protects the unencrypted `header`."""
        return self._cipher.encrypt(nonce, plain, header)

    def open(self, nonce: bytes, sealed: bytes | memoryview, header: bytes) -> bytes:
        """Decrypt `sealed`; raise `FrameError` if it or `header` was changed, or is foreign."""
        try:
            return self._cipher.decrypt(nonce, sealed, header)
        except self._invalid:
            raise FrameError(
                FrameFault.NOT_AUTHENTIC, f"a frame fails authentication with key {self.name}"
            ) from None


class Keyring:
    """The keys that encrypt gossip.

    The first key encrypts, and all of them decrypt, so that a key can be replaced node by node.

    Raises:
        ConfigError: There are no keys, too many, or two with the same id.
    """

    def __init__(self, keys: Iterable[Key]) -> None:
        self.keys = tuple(keys)
        self._by_id = {key.id: key for key in self.keys}
        if not 1 <= len(self.keys) <= _KEYS_MAX:
            raise ConfigError(
                f"the keyring has {len(self.keys)} keys", hint=f"give from 1 to {_KEYS_MAX} keys"
            )
        if len(self._by_id) < len(self.keys):
            raise ConfigError(
                "the keyring contains a key twice", hint="remove one of the two lines"
            )

    def __repr__(self) -> str:
        return f"Keyring({', '.join(key.name for key in self.keys)})"

    @property
    def sealing(self) -> Key:
        """The key that encrypts outgoing packets."""
        return self.keys[0]

    def find(self, key_id: bytes) -> Key | None:
        """Return the key with this id, or None if it is not in the keyring."""
        return self._by_id.get(key_id)

    def named(self, name: str) -> Key:
        """Return the key whose id is this hexadecimal name, or raise `ConfigError`."""
        for key in self.keys:
            if key.name == name:
                return key
        known = ", ".join(key.name for key in self.keys)
        raise ConfigError(f"the keyring has no key {name!r}", hint=f"it has {known}")

    def adding(self, key: Key) -> Keyring:
        """Return a copy in which one more key decrypts; raise `ConfigError` if it is not new."""
        if key.id in self._by_id:
            raise ConfigError(f"key {key.name} is already in the keyring", hint="no action needed")
        return Keyring((*self.keys, key))

    def using(self, name: str) -> Keyring:
        """Return a copy in which the named key encrypts; raise `ConfigError` if it is unknown."""
        chosen = self.named(name)
        return Keyring((chosen, *(key for key in self.keys if key is not chosen)))

    def removing(self, name: str) -> Keyring:
        """Return a copy without the named key; raise `ConfigError` if it is unknown or encrypts."""
        removed = self.named(name)
        if removed is self.sealing:
            raise ConfigError(
                f"key {name} encrypts the packets of this node",
                hint="first use another key on all nodes: peerupgrade keyring use KEY",
            )
        return Keyring(key for key in self.keys if key is not removed)

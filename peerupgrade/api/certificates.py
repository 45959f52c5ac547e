"""TLS for the HTTP interface of a node, and for the commands on its machine."""

from __future__ import annotations

import logging
import ssl
from collections.abc import Sequence
from pathlib import Path

from peerupgrade.base.reading import bounded
from peerupgrade.base.reading.texts import variable
from peerupgrade.errors import ConfigError

_log = logging.getLogger(__name__)


def own_certificate() -> str:
    """Return the path of this user's TLS client certificate, or "" if none is configured."""
    return variable("PEERUPGRADE_CLIENT_CERTIFICATE")


class ServerCertificate:
    """The TLS certificate of a node's HTTP interface, which is reloaded when its files change.

    Args:
        certificate: The path of the certificate with its chain, in PEM.
        key: The path of its private key.
        client_ca: The path of the authorities that sign the certificates of clients. If it is
            empty, clients need no certificate.

    Raises:
        ConfigError: A file cannot be read, or the files do not belong together.
    """

    def __init__(self, certificate: str, key: str, client_ca: str = "") -> None:
        self._certificate, self._key, self._client_ca = certificate, key, client_ca
        self._seen = self._changed_at()
        self.context = self._load()
        self.context.sni_callback = self._refresh  # called at every handshake

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        try:
            bounded.check_sizes(*self._paths())
            context.load_cert_chain(self._certificate, self._key)
            if self._client_ca:
                context.load_verify_locations(self._client_ca)
                context.verify_mode = ssl.CERT_REQUIRED
        except OSError as error:  # includes ssl.SSLError
            paths = ", ".join(self._paths())
            raise ConfigError(
                f"the certificate cannot be used: {error.strerror or error}",
                hint=f"check these files: {paths}",
            ) from error
        return context

    def _paths(self) -> Sequence[str]:
        return [path for path in (self._certificate, self._key, self._client_ca) if path]

    def _changed_at(self) -> list[int]:
        try:
            return [Path(path).stat().st_mtime_ns for path in self._paths()]
        except OSError:  # a file is being replaced
            return []

    def _refresh(self, connection: ssl.SSLObject, _name: str | None, _: ssl.SSLContext) -> None:
        now = self._changed_at()
        if now and now != self._seen:
            self._seen = now
            try:
                latest = self._load()
            except ConfigError as error:
                _log.error("keeping the previous certificate: %s", error)
            else:
                latest.sni_callback = self._refresh
                self.context = latest
                _log.info("the certificate of the HTTP interface was read again")
        connection.context = self.context


def client_context(certificate: str = "", client_certificate: str = "") -> ssl.SSLContext:
    """Create the TLS context with which a client connects to a node; see `Client` for the files.

    Raises:
        ConfigError: A file cannot be read.
    """
    try:
        bounded.check_sizes(certificate, client_certificate)
        context = ssl.create_default_context(cafile=certificate or None)
        if certificate:
            context.check_hostname = False
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if client_certificate:
            context.load_cert_chain(client_certificate)
    except OSError as error:
        path = client_certificate or certificate
        raise ConfigError(
            f"the certificate {path} cannot be used: {error.strerror or error}",
            hint="give a file in PEM; a client's own has its key in it",
        ) from error
    return context

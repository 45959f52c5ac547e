"""The mail server aiosmtpd, which knows nothing of peerupgrade, in two releases.

Only its handler is written here. The servers share mailboxes, and a spool of mails to forward.
"""

import pytest

from peerupgrade.testing import rolling
from tests.support.guide import load

CLIENT = load("mail_client")


class Server:
    """Release 1.0: a mail is a text."""

    def __init__(self, node, shared):
        self.node, self.spool = node, shared.setdefault("spool", [])
        self.mails = node.collection("mails")
        self.mails.format("1.0")

    async def handle_DATA(self, server, session, envelope):  # noqa: N802 - the name that it looks for
        text = envelope.content.decode().strip()
        await self.mails.put(envelope.rcpt_tos[0], text)
        self.spool.append(text)
        return "250 OK"

    def forward(self):
        while self.spool:
            assert self.spool.pop().startswith("hello")

    async def receive(self, *lines):
        """Let aiosmtpd handle a connection, and return its replies."""
        reader, writer = await CLIENT.connect(self)
        replies = [await reader.readline()]
        for line in lines:
            writer.write(line.encode() + b"\r\n")
            replies.append(await reader.readline())
        writer.close()
        await writer.wait_closed()
        return replies


class NewServer(Server):
    """Release 2.0: a mail also has a sender."""

    def __init__(self, node, shared):
        super().__init__(node, shared)
        self.mails.format(
            "2.0",
            upgrade=lambda text: {"text": text, "sender": ""},
            downgrade=lambda mail: mail["text"],
            lossy=["sender"],
        )

    async def handle_DATA(self, server, session, envelope):  # noqa: N802 - the name that it looks for
        mail = {"text": envelope.content.decode().strip(), "sender": envelope.mail_from}
        await self.mails.put(envelope.rcpt_tos[0], mail)
        self.spool.append(mail if self.uses_new_spool() else mail["text"])
        return "250 OK"

    def uses_new_spool(self):
        return self.node.is_active("2.0")

    def forward(self):
        while self.spool:
            mail = self.spool.pop()
            assert (mail["text"] if isinstance(mail, dict) else mail).startswith("hello")


class Faulty(NewServer):
    """It forgets the gate."""

    def uses_new_spool(self):
        return True


def upgrade(new, seeds):
    @rolling(old=Server, new=new, seeds=seeds, moves=15)
    async def exchange_mails(server, shared, rng):
        if rng.random() < 0.5:
            server.forward()
            return
        *_, accepted = await server.receive(
            "HELO client", "MAIL FROM:<ann@x>", "RCPT TO:<bob@x>", "DATA", "hello\r\n."
        )
        assert accepted.startswith(b"250") or b"StaleVersionError" in accepted
        mail = await server.mails.get("bob@x")
        assert mail is None or "hello" in str(mail.value)

    exchange_mails()


def test_a_forgotten_gate_is_found():
    with pytest.raises(AttributeError, match="startswith") as found:
        upgrade(Faulty, 200)
    assert "gets the new release" in found.value.__notes__[0]
    upgrade(NewServer, 10)

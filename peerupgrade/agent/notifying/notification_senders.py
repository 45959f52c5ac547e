"""Sends notifications to people and to other programs."""

from __future__ import annotations

import hmac
import time
from contextlib import suppress
from dataclasses import replace
from email.utils import parsedate_to_datetime
from functools import partial
from html import escape
from typing import Any
from urllib.parse import urlsplit

import msgspec

from peerupgrade.agent.commands.command_runs import ask_program
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.notifying.chat_text import literal
from peerupgrade.api.structs.base import iso_time
from peerupgrade.base.reading import bounded
from peerupgrade.base.wording.foreign_text import encodable, to_json
from peerupgrade.base.wording.secrecy import keep_secret, masked
from peerupgrade.core.explain.notifications import BOOKS, USUAL_EVENTS, Notification
from peerupgrade.errors import UnavailableError
from peerupgrade.runtime.operators.receivers import Notifying, ReceiverError

SIGNATURE = "Peerupgrade-Signature"
_TIMEOUT_S = 30.0
_ANSWER_BYTES_MAX, _ANSWER_CHARS_MAX = 1 << 16, 300
# Chat programs refuse a longer message, and it would be repeated for a day.
_DISCORD_CHARS_MAX, _CHAT_CHARS_MAX = 2000, 4000
_DISCORD_HOSTS = (".discord.com", ".discordapp.com")


def notifying(settings: AgentSettings, cluster: str) -> tuple[Notifying, ...]:
    """Build a receiver each for `notify_command` and `notify_url`, so neither delays the other.

    An unknown event in `notify_events` raises `ConfigError`.
    """
    keep_secret(settings.notify_url, settings.notify_key, settings.notify_proxy)
    events = settings.notify_events or USUAL_EVENTS
    by_command = Notifying(
        partial(_run, settings, cluster), events, settings.notify_blocked_s, name="notify_command"
    )
    post = partial(_post, settings, cluster)
    by_url = replace(by_command, callback=post, book=BOOKS[1], name="notify_url")
    receivers = ((by_command, settings.notify_command), (by_url, settings.notify_url))
    return tuple(receiver for receiver, setting in receivers if setting)


async def _run(settings: AgentSettings, cluster: str, notification: Notification) -> None:
    variables = {
        "TEXT": f"{cluster}: {notification.text}",
        "EVENT": notification.event,
        "BY": notification.by,
        "ID": notification.id,
    }
    await ask_program(
        "notify_command",
        settings.notify_command,
        timeout_s=_TIMEOUT_S,
        variables={f"PEERUPGRADE_{name}": encodable(value) for name, value in variables.items()},
    )


async def _post(settings: AgentSettings, cluster: str, notification: Notification) -> None:
    import aiohttp

    body = to_json(_fields(settings, cluster, notification))
    headers = {"Content-Type": "application/json"}
    if settings.notify_key:
        headers[SIGNATURE] = hmac.new(settings.notify_key.encode(), body, "sha256").hexdigest()
    timeout = aiohttp.ClientTimeout(total=_TIMEOUT_S)
    try:
        async with (
            aiohttp.ClientSession(timeout=timeout, proxy=settings.notify_proxy or None) as session,
            session.post(
                settings.notify_url, data=body, headers=headers, allow_redirects=False
            ) as answer,
        ):
            if not 200 <= answer.status < 300:
                start = await bounded.beginning(answer.content.iter_any(), _ANSWER_BYTES_MAX)
                said = masked(" ".join(start.decode(errors="replace").split()))
                through = " through notify_proxy" if settings.notify_proxy else ""
                raise ReceiverError(
                    f"notify_url returned status {answer.status}{through}",
                    hint=said[:_ANSWER_CHARS_MAX],
                    pause_s=_pause_s(answer.headers.get("Retry-After", "")),
                )
    except (aiohttp.ClientError, TimeoutError) as error:
        raise _unreachable(settings, error) from error


def _unreachable(settings: AgentSettings, error: Exception) -> UnavailableError:
    """Explain a request that got no answer, including the part that a proxy may have in it."""
    reason = str(error) or f"it took longer than {_TIMEOUT_S:g} s"
    if settings.notify_proxy:
        return UnavailableError("notify_url does not answer through notify_proxy", hint=reason)
    return UnavailableError(
        "notify_url does not answer",
        hint=f"{reason}; if this machine needs a proxy, set notify_proxy, because variables such as"
        " HTTPS_PROXY are ignored",
    )


def _pause_s(retry_after: str) -> float:
    """Convert a `Retry-After` header, in seconds or as a date, to seconds; 0 if it is invalid."""
    with suppress(ValueError):
        return max(0.0, float(retry_after))
    with suppress(ValueError):
        return max(0.0, parsedate_to_datetime(retry_after).timestamp() - time.time())
    return 0.0


def _fields(settings: AgentSettings, cluster: str, notification: Notification) -> dict[str, Any]:
    """Return the JSON body of a notification, in the format that `notify_format` selects."""
    text = f"{cluster}: {notification.text}"
    message = f"{text}, by {notification.by}" if notification.by else text
    match settings.notify_format:
        case "slack":
            return {"text": _for_slack(message)}
        case "discord":
            return _for_discord(message)
        case "google-chat":  # it refuses any other field
            # Mentions and links in angle brackets are not part of its formatting, so a code span
            # may not stop them. A space of zero width does.
            return {"text": literal(message.replace("<", "<\u200b"), _CHAT_CHARS_MAX)}
        case "teams":
            run = {"type": "TextRun", "text": message[:_CHAT_CHARS_MAX]}
            block = {"type": "RichTextBlock", "inlines": [run]}  # a TextBlock would be Markdown
            card = {"type": "AdaptiveCard", "version": "1.4", "body": [block]}
            kind = "application/vnd.microsoft.card.adaptive"
            return {"type": "message", "attachments": [{"contentType": kind, "content": card}]}
        case _:
            fields: dict[str, Any] = msgspec.to_builtins(notification)
            host = f".{urlsplit(settings.notify_url).hostname}"
            return fields | {
                "cluster": cluster,
                "text": _for_slack(text) if host.endswith(".slack.com") else text,
                "at": iso_time(notification.at_ms),
                **(_for_discord(text) if host.endswith(_DISCORD_HOSTS) else {"content": text}),
            }


def _for_slack(text: str) -> str:
    """Escape a message for Slack or Mattermost; Slack interprets angle brackets even in code."""
    return literal(escape(text, quote=False), _CHAT_CHARS_MAX)


def _for_discord(text: str) -> dict[str, Any]:
    return {"content": literal(text, _DISCORD_CHARS_MAX), "allowed_mentions": {"parse": []}}

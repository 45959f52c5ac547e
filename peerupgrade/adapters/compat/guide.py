"""Maps the guide's former pages and headings to today's, so that old links keep working."""

from __future__ import annotations

from collections.abc import Mapping

# Old page -> page and section that have its text today, as links name them.
SECTIONS: Mapping[str, str] = {
    "blockers": "errors#why-an-upgrade-waits",
    "checks": "rollouts#judge-the-release-by-numbers",
    "downgrade": "rollouts#return-to-an-older-version",
    "events": "errors#events",
    "failures": "troubleshooting#what-happens-when-something-fails",
    "fleet": "rollouts#several-clusters",
    "gossip": "store#gossip",
    "maintenance": "troubleshooting#replace-a-node",
    "metrics": "errors#metrics",
    "no-pause": "services#on-one-machine-without-a-load-balancer",
    "notifications": "rollouts#notifications",
    "page": "rollouts#in-your-browser",
    "partitions": "store#partitions",
    "proofs": "rules#test-it-yourself",
    "raise": "rules#how-the-acting-version-rises",
    "self-upgrade": "deploy#upgrade-peerupgrade-itself",
    "sizing": "store#size-and-cost",
    "versions": "deploy#how-versions-are-compared",
    "words": "glossary#terms",
}

# Page -> heading that has the text today -> old headings. "" is the beginning of the page.
HEADINGS: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    "architecture": {
        "": ("the-way-of-one-input",),
        "tests-and-benchmarks": ("work-on-it", "to-add-something-touch-these"),
    },
    "changelog": {
        "": ("added", "fixed", "what-to-do"),
        "development-builds-of-020": (
            *("020dev0---2026-12-21", "020dev1---2026-12-26"),
            *("020dev2---2026-12-28", "020dev3---2026-12-29"),
        ),
        "010---2026-11-27": ("010---2026-12-19",),
    },
    "comparison": {"": ("which-one-do-i-need", "what-you-give-up")},
    "containers": {
        "": ("commands-without-a-node",),
        "what-staying-available-costs": ("what-is-traded",),
    },
    "deploy": {
        "": ("many-machines-over-ssh", "containers-on-one-machine", "checklist"),
        "change-settings-without-a-restart": ("change-settings-without-a-stop",),
        "upgrade-peerupgrade-itself": ("agents-of-010",),
    },
    "embedding": {
        "": ("steps-of-your-own",),
        "next-steps": ("in-a-web-service", "frameworks", "programs-without-asyncio", "job-queues"),
    },
    "first-cluster": {
        "": ("what-the-options-mean",),
        "upgrade-the-nodes": ("upgrade-them",),
        "start-over": ("next", "begin-again"),
    },
    "first-deploy": {"deploy-a-change": ("next",)},
    "frameworks": {
        "": (
            *("fastapi-and-starlette", "litestar-django-and-other-asgi-applications"),
            *("aiohttp", "job-queues", "messages"),
        ),
    },
    "guarantees": {
        "": ("words",),
        "ten-limits": ("what-is-not-promised",),
        "the-details": (
            *("when-a-program-stays-down", "a-restarted-store-and-a-dead-member", "a-bad-release"),
            *("how-the-acting-version-rises", "how-versions-are-compared", "rules"),
            *("what-must-never-happen", "going-back", "nodes-that-are-cut-off-or-invisible"),
            *("nodes-that-were-stopped", "a-store-that-loses-writes", "peers-and-master-jobs"),
            *("clocks-and-keys", "anonymous-stores", "test-it-yourself"),
        ),
    },
    "index": {
        "run-a-node": ("learn-it", "tutorials"),
        "operations": ("do-it", "how-to-guides"),
        "explanation": ("understand-it", "peerupgrade-and-others"),
        "reference": ("look-it-up",),
    },
    "kubernetes": {
        "": ("how-the-program-learns-the-acting-version", "programs-in-a-deployment"),
        "upgrade": ("what-happens-to-a-pod",),
        "if-a-pod-does-not-come-back": ("roll-back",),
    },
    "programs": {
        "": ("let-the-agent-run-it", "examples-in-the-repository"),
        "how-commands-run": ("what-they-print", "processes-that-try-to-stay"),
        "steps-of-a-node-upgrade": ("built-in-steps",),
    },
    "rollouts": {
        "": ("all-options", "intervene", "what-you-can-rely-on"),
        "notifications": ("how-notifications-are-delivered",),
        "ways-out": ("after-a-skip-or-an-abort", "limits-and-special-cases"),
        "choose-the-time": ("only-at-night",),
        "keep-a-rollback-possible": ("keep-the-way-back-open", "try-the-new-behaviour-first"),
    },
    "services": {
        "upgrade-three-copies": (
            *("the-service", "the-load-balancer", "the-agents", "start-everything"),
            *("upgrade", "a-broken-release", "on-real-machines"),
        ),
    },
    "shared-data": {
        "new-fields": ("rehearse-it",),
        "": ("data-in-other-places", "in-an-sql-database", "when-containers-start"),
    },
    "sql": {
        "write-the-revisions-by-hand": (
            "the-revisions",
            "write-the-revisions",
            "the-program",
            "use-them-in-the-program",
        ),
        "how-the-database-is-protected": ("what-protects-the-database",),
    },
    "store": {
        "": ("one-server", "redis-cluster", "tls", "lock-servers", "several-clusters"),
        "a-user-with-least-privilege": ("a-user-with-few-rights",),
        "change-the-number-of-partitions": ("choose-another-number-later",),
    },
    "testing": {
        "random-orders-of-events": ("let-a-seed-draw-the-orders", "what-it-finds"),
        "two-releases-that-cannot-be-imported-together": ("programs-that-speak-over-the-network",),
    },
    "troubleshooting": {
        "messages": ("commands",),
        "during-a-rollout": ("the-upgrade-does-not-finish",),
        "when-a-node-starts": ("a-node-does-not-start", "two-nodes-two-clusters"),
    },
}


def with_old_headings(topic: str, html: str) -> str:
    """Add anchors to a rendered page of the guide, so that links to its old headings still work."""
    for heading, old in HEADINGS.get(topic, {}).items():
        anchors = "".join(f'<span id="{name}"></span>' for name in old)
        opening = f' id="{heading}">' if heading else "<main>"
        html = html.replace(opening, opening + anchors, 1)
    return html

"""The blockers of an upgrade that concern shared data, or run-once functions such as migrations."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.data.field_names import as_lossy, shortened
from peerupgrade.core.data.progress import CollectionProgress, HookProgress
from peerupgrade.core.model import advised
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.partitions import CLUSTER_SLOTS
from peerupgrade.core.model.record import ClusterRecord, Repartition
from peerupgrade.core.model.stored import Stored
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import (
    DEPLOY_FIX,
    ROLL_BACK,
    If,
    Way,
    Ways,
    fix,
    install,
    run,
    start,
    wait,
)
from peerupgrade.core.reasons.cluster_reasons import release_remedy
from peerupgrade.core.reasons.codes import Blocker, Trait, reason
from peerupgrade.core.refusals import format_message

ONE_KIND_OF_HOOKS = "move the work of the hooks into the command, or the other way round"
_PARKED_SHOWN_MAX = 20
_BAR_CHARS = 20


@reason("Wait.", Trait.IN_PROGRESS)
def converting(record: ClusterRecord, subject: str, evidence: str, way: Way) -> Blocker:
    """Records are being converted.

    These are documents of shared data, which get the formats of the acting version. `subject` is
    their collection, or "" for all shared data. `evidence` describes the progress.
    """
    return Blocker(converting.code, subject, record.raised_at_ms, evidence, (way,))


def data_version_pending(record: ClusterRecord) -> Blocker:
    """Return the blocker for a data version that has yet to rise, if no other reason is known."""
    if record.converting_back_from is not None:
        evidence = f"shared data may still be in the format of {record.converting_back_from}"
        return converting(record, "", evidence, wait("wait for the master's final scan"))
    return converting(
        record,
        "",
        f"shared data is in the format of {record.data} or newer, not yet of {record.acting}",
        wait("wait: the master records it once its own scan has found nothing older"),
    )


def converting_back(blocker: Blocker, record: ClusterRecord) -> Blocker:
    """Return a blocker of a conversion, adapted to records that are converted back."""
    if record.downgraded_from is None:
        return blocker.noting(
            "newer records have returned since the conversion back, through data retry --skipped"
            " or because a server has lost writes"
        )
    abort, holds = run(advised.Abort()) if record.rollout else None, holds_of(record)
    abort = abort or (release_remedy(holds) if holds else None)
    ways = (abort.to(f"return to {record.downgraded_from}"),) if abort else ()
    noted = blocker.noting(f"{record.acting} may serve once all records are converted back")
    return replace(noted, ways=(*blocker.ways, *ways))


@reason("Start its server.", code="partition")
def partitions_missing(first: int, last: int, partitions: int) -> Blocker:
    """A partition of the shared data does not answer.

    `first` to `last` of all `partitions` are silent. They usually are on one server, because each
    has its share of a Redis Cluster's slots.
    """
    is_one = first == last
    what = f"partition {first}" if is_one else f"partitions {first} to {last}"
    begin, end = (at * CLUSTER_SLOTS // partitions for at in (first, last + 1))
    return Blocker(
        partitions_missing.code,
        str(first) if is_one else f"{first}-{last}",
        0,
        f"{what} of the shared data (slots {begin} to {end - 1} of a Redis Cluster) cannot be used:"
        " the server does not answer, refuses writes, or hands slots over",
        (fix("start the server"), wait("wait for the end of its failover or of the move")),
    )


@reason("Wait.", Trait.IN_PROGRESS, code="moving")
def being_moved(change: Repartition, unmoved: Mapping[str, int] | None) -> Blocker:
    """Records are moved to other partitions.

    `unmoved` says how many documents of each collection are left in each old partition, or is None
    if one of those does not answer.
    """
    left = (
        "an old partition does not answer" if unmoved is None else f"{sum(unmoved.values())} left"
    )
    evidence = f"records are moved from {change.before} to {change.to} partitions: {left}"
    ways = (wait("wait: the master moves them"),)
    return Blocker(being_moved.code, "", change.at_ms, evidence, ways)


@reason("Install an older release there first.")
def too_old(name: str, lowest: Version, found: Version) -> Blocker:
    """A new cluster has found shared data that is too old for a member."""
    words = f"install a release that supports {found}, and upgrade it once the cluster has formed"
    return Blocker(
        too_old.code,
        name,
        0,
        f"{name} supports {lowest} and newer, and there is shared data in the format of {found}",
        (install(found, name, words=words),),
    )


@reason("Install the newer release there.", code="data_too_new")
def too_new(name: str, installed: Version, found: Version) -> Blocker:
    """A new cluster has found shared data that is too new for a member."""
    evidence = f"{name} has {installed}, and there is shared data in the format of {found}"
    ways = (install(found, name, words=f"install {found} or newer there"),)
    return Blocker(too_new.code, name, 0, evidence, ways)


def records_left(collection: CollectionProgress, record: ClusterRecord) -> Blocker:
    """Return the blocker for a collection that still has documents in an older format."""
    evidence = f"{collection.collection}: {_progress_text(collection)}"
    if collection.remaining_s is not None:
        evidence += f", about {collection.remaining_s:.0f} s left"
    way = wait("wait: the nodes that have this collection convert it")
    if record.pause is not None:
        evidence += f"; paused by {record.pause.by}: {record.pause.reason}"
        way = run(advised.ResumeData())
    return converting(record, collection.collection, evidence, way)


def scan_pending(collection: CollectionProgress, record: ClusterRecord) -> Blocker:
    """Return the blocker for a collection that seems converted, but has yet to be checked."""
    evidence = f"{collection.collection}: {_progress_text(collection)}, a final scan is running"
    return converting(record, collection.collection, evidence, wait("wait: it takes a moment"))


def _progress_text(collection: CollectionProgress) -> str:
    """Describe the progress of one collection, with a bar."""
    done = collection.total - collection.left
    bar, target = _bar(collection.share), collection.target
    return f"{bar} {done} of {collection.total} records done, to format {target}"


def _bar(share: float) -> str:
    done = int(share * _BAR_CHARS)
    return f"[{'#' * done}{'.' * (_BAR_CHARS - done)}]"


@reason("Start a program that has its formats, or use `peerupgrade data delete`.")
def no_codec(
    collection: CollectionProgress, record: ClusterRecord, *, is_in_use: bool = False
) -> Blocker:
    """No member can convert a collection.

    `is_in_use` says that a member with an older release has it, so that it is not to be deleted.
    """
    return Blocker(
        no_codec.code,
        collection.collection,
        record.raised_at_ms,
        f"{collection.collection} has {counted(collection.total, 'record')},"
        " and no member knows their format"
        f" at {record.acting}",
        (
            start(
                words=f"start a program that registers the collection {collection.collection!r},"
                f" in version {record.acting} or newer"
            ),
            *(() if is_in_use else (_delete(collection.collection),)),
        ),
    )


def _delete(collection: str) -> Way:
    return run(advised.DeleteData(collection)).only(If.OBSOLETE)


def no_converter(stored: Stored, target: str, record: ClusterRecord) -> Blocker:
    """Return the blocker for documents whose format, unlike their collection, no member knows."""
    wanted = f"the formats {stored.format} and {target}" if target else f"format {stored.format}"
    words = f"start a program that registers {wanted} of {stored.collection!r}"
    evidence = f"no serving member can convert {stored}"
    oldest = record.converting_back_from or record.acting
    ways = [start(words=f"{words}, in version {oldest} or newer")]
    if record.data is not None:
        back = run(advised.Downgrade(record.data, convert_back=True))
        ways.append(back.to("admit the older releases again"))
    return Blocker(no_codec.code, stored.collection, record.raised_at_ms, evidence, tuple(ways))


@reason("Deploy a release that still has the format, or roll back.")
def format_missing(release: Version, stored: Stored, since_ms: int) -> Blocker:
    """The new release lacks a format in which records are stored."""
    evidence, way = format_message(release, stored)
    return Blocker(format_missing.code, stored.collection, since_ms, evidence, (way, ROLL_BACK))


@reason("`peerupgrade data retry`, `skip` or `delete`")
def parked(collection: CollectionProgress) -> list[Blocker]:
    """Records could not be converted.

    The first few documents get a blocker each, and the rest share one.
    """
    name, records = collection.collection, sorted(collection.view.parked.items())
    blockers = [
        Blocker(
            parked.code,
            f"{name}/{key}",
            record.at_ms,
            f"record {key!r} of {name} cannot be converted from format {record.format}:"
            f" {record.error}",
            _parked_remedies(name, key, record.lost),
        )
        for key, record in records[:_PARKED_SHOWN_MAX]
    ]
    if rest := records[_PARKED_SHOWN_MAX:]:
        evidence = f"{len(rest)} more records of {name} cannot be converted"
        way = fix("fix the codec").before(run(advised.RetryData(name)))
        lost = {field for _, record in rest for field in record.lost}
        ways = (way, *_accept_loss(name, shortened(lost)))
        blockers.append(Blocker(parked.code, name, records[0][1].at_ms, evidence, ways))
    return blockers


def _accept_loss(collection: str, lost: Sequence[str]) -> Ways:
    retry = run(advised.RetryData(collection, lossy=tuple(as_lossy(lost))))
    return (retry.to("accept that loss in all records"),) if lost else ()


def _parked_remedies(collection: str, key: str, lost: Sequence[str]) -> Ways:
    if not key or "\0" in key:  # no argument can name such a record
        retry = run(advised.RetryData(collection))
        rewrite = fix("write or delete the record in your program")
        return rewrite, retry.to("convert all again"), *_accept_loss(collection, lost)
    return (
        fix("fix the cause").before(run(advised.RetryData(collection, key))),
        *_accept_loss(collection, lost),
        fix("write the record again, or give it up with skip or delete in place of retry"),
        run(advised.InspectData(collection, key)).to("see its value"),
    )


def hook_pending(hook: HookProgress, record: ClusterRecord, able: Collection[str]) -> Blocker:
    """Return the blocker for a hook that has begun, and that the `able` members can run."""
    state, code, kind = hook.state, migration.code, "migration"
    if state.phase == HookPhase.BEFORE:
        code, kind = before_step.code, "hook"
    evidence = f"{kind} {state.name!r} for {state.version}"
    way = _await_runners(able, state.version)
    if record.master in able:
        way = wait(f"wait: {record.master}, the master, runs it")
        if state.failure:
            way = fix("fix what it reports; the master tries again by itself")
    ways = (way, *_hook_remedies(state)) if state.failure or not able else (way,)
    if state.failure:
        evidence += f" failed: {state.failure}"
    elif state.total:
        evidence += f": {_bar(hook.share)} {state.done} of {state.total} done"
        if hook.remaining_s is not None:
            evidence += f", about {hook.remaining_s:.0f} s left"
    else:
        evidence += " is running"
    checkpoint = msgspec.json.decode(state.checkpoint)
    if isinstance(checkpoint, dict) and isinstance(checkpoint.get("note"), str):
        evidence += f"; {checkpoint['note']}"
    subject, runs = f"{state.version} {state.name}", bool(able) and not state.failure
    return Blocker(code, subject, state.started_at_ms, evidence, ways, runs)


def _hook_remedies(hook: HookState) -> Ways:
    """Say how to get past a hook that cannot succeed in the release that has brought it."""
    if hook.phase == HookPhase.BEFORE:
        return ROLL_BACK, DEPLOY_FIX
    skip = run(advised.SkipMigration(hook.version, hook.name))
    if hook.is_command:  # the command of a newer release runs only after this one
        return (skip.only(If.DISPENSABLE),)
    words = f"deploy a newer release that registers a corrected {hook.name!r} for {hook.version}"
    return replace(DEPLOY_FIX, words=words), skip.only(If.DISPENSABLE)


def hooks_not_begun(
    phase: HookPhase, version: Version, record: ClusterRecord, able: Collection[str]
) -> Blocker:
    """Return the blocker for hooks that have not begun, and that the `able` members can run."""
    kind = before_step if phase is HookPhase.BEFORE else migration
    return kind(version, record.floor_at_ms, _await_runners(able, version), is_passing=bool(able))


@reason("Wait, or fix its error.")
def before_step(version: Version, since_ms: int, way: Way, *, is_passing: bool) -> Blocker:
    """A hook that must run before the raise is not finished."""
    evidence = f"the hooks before {version} have not begun"
    return Blocker(before_step.code, str(version), since_ms, evidence, (way,), is_passing)


@reason("Wait, or fix its error. The last resort is `peerupgrade data skip-migration`.")
def migration(version: Version, since_ms: int, way: Way, *, is_passing: bool) -> Blocker:
    """A migration is not finished."""
    evidence = f"the migrations of {version} have not begun"
    return Blocker(migration.code, str(version), since_ms, evidence, (way,), is_passing)


def _await_runners(able: Collection[str], version: Version) -> Way:
    if not able:
        return start(words=f"start a program that registers the hooks of {version}")
    return wait(
        f"wait: they run where they are registered, on {names_in_prose(able)};"
        " if they do not, run peerupgrade doctor there"
    )


def hooks_of_both_kinds(hooks: Iterable[Blocker], phase: HookPhase) -> list[Blocker]:
    """Return the blockers of hooks, reworded to say that no master can run them all."""
    mixed = f"agents have a {phase.command} and programs have hooks, but no master can run both"
    return _stopped(hooks, mixed, fix(ONE_KIND_OF_HOOKS))


def hooks_paused(hooks: Iterable[Blocker], record: ClusterRecord) -> list[Blocker]:
    """Return the blockers of migrations, reworded to say that an operator has paused them."""
    assert record.pause is not None
    paused = f"paused by {record.pause.by}: {record.pause.reason}"
    return _stopped(hooks, paused, run(advised.ResumeData()))


def _stopped(hooks: Iterable[Blocker], why: str, way: Way) -> list[Blocker]:
    return [replace(hook.noting(why), ways=(way,), is_passing=False) for hook in hooks]

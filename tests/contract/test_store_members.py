"""Joining, reporting and leaving: every store answers as `adapters.memory_store` says."""

import pytest

from peerupgrade.core.messages.locks import AcquireLock, ReleaseLock
from peerupgrade.core.messages.replies import (
    Admitted,
    Attached,
    Conflict,
    Done,
    Fenced,
    NotMember,
    Refused,
    SeedsFound,
    Unverified,
    View,
)
from peerupgrade.core.messages.requests import (
    Claim,
    Exclude,
    FindSeeds,
    Init,
    Leave,
    ReadCheckIns,
    ReadRecord,
    ReadSnapshot,
    Report,
    SetHold,
)
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import ClusterRecord, Probation, epoch_by_clock
from peerupgrade.core.model.schemes import last_listed
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from tests.contract.stage import (
    HOUR_MS,
    SELF,
    V1,
    V1_0,
    V2,
    V3,
    V11,
    acting,
    admit,
    attach,
    clock_ms,
    commit,
    formed,
    numbers,
    serves,
    told,
)
from tests.support.shims import IS_ANONYMOUS
from tests.support.values import replace


def report(stage, node_id="a", **rest):
    member = stage.state.members[node_id]
    defaults = {
        "incarnation": member.incarnation,
        "generation": stage.state.record.generation,
        "number": next(numbers),
        "installed": member.installed,
        "lowest": member.lowest,
        "membership": member.membership,
        "acknowledged_revision": member.acknowledged_revision,
        "operating": member.operating,
        "operating_revision": member.operating_revision,
    }
    return Report(node_id, **(defaults | rest))


class TestScheme:
    """R35: versions of two schemes cannot be compared."""

    @pytest.mark.asyncio
    async def test_is_that_of_whoever_made_the_record(self, stage):
        await stage.call(Init("g", 1, 0, "semver\n"))
        await told(stage, admit(), Refused, "other_scheme")
        await told(stage, admit(scheme="semver\n"), Admitted)
        assert stage.state.record.scheme == "semver\n"

    @pytest.mark.asyncio
    async def test_keeps_a_member_out_that_starts_with_another_one(self, stage):
        await formed(stage)
        again = admit(token="a2", earlier_tokens=("a1",), scheme="debian\n")
        await told(stage, again, Refused, "other_scheme")

    @pytest.mark.asyncio
    async def test_a_list_may_only_grow_and_the_longest_stays(self, stage):
        await stage.call(Init("g", 1, 0, "list\na\nb\n"))
        await told(stage, admit("a", "a1", scheme="list\na\nb\nc\n"), Admitted)
        await told(stage, admit("b", "b1", scheme="list\na\n"), Admitted)
        assert stage.state.record.scheme == "list\na\nb\nc\n"
        await told(stage, admit("c", "c1", scheme="list\na\nb\nd\n"), Refused, "other_scheme")
        await told(stage, admit("c", "c1", scheme="list\na\nb\ncd\n"), Refused, "other_scheme")

    @pytest.mark.asyncio
    async def test_the_oldest_versions_can_be_dropped(self, stage):
        await stage.call(Init("g", 1, 0, "list\na\nb\nc\n"))
        await told(stage, admit("a", "a1", scheme="list\n2-dropped\nc\nd\n"), Admitted)
        assert stage.state.record.scheme == "list\n2-dropped\nc\nd\n"
        await told(stage, admit("b", "b1", scheme="list\na\nb\nc\n"), Admitted)
        await told(stage, admit("c", "c1", scheme="list\n1-dropped\nb\nc\nd\ne\n"), Admitted)
        latest = stage.state.record.scheme
        assert latest == "list\n1-dropped\nb\nc\nd\ne\n"
        for other in ("1-dropped\nc\n", "2-dropped\nb\n", "7-dropped\nz\n", "a\nb\nd\n", "a\n"):
            refused = admit("d", "d1", scheme=f"list\n{other}")
            await told(stage, refused, Refused, "other_scheme")
        assert stage.state.record.scheme == latest
        await stage.change_identity()
        dropped = "list\n3-dropped\nd\ne\n"
        await told(stage, attach(stage, scheme=dropped), Attached)
        assert stage.state.record.scheme == dropped

    @pytest.mark.asyncio
    async def test_a_master_that_knows_a_shorter_list_does_not_shorten_it(self, stage):
        await stage.call(Init("g", 1, 0, "list\na\n"))
        await stage.call(admit(scheme="list\na\nb\n"))
        await stage.ask_lock(AcquireLock("m1", HOUR_MS))
        await stage.call(Claim("m", "m1", 0))
        await told(stage, commit(stage, scheme="list\na\n", **acting(V1)), Done)
        assert stage.state.record.scheme == "list\na\nb\n"

    @pytest.mark.asyncio
    async def test_is_compared_when_a_memory_is_brought_back(self, stage):
        memory = ClusterRecord("g", 4, 2, scheme="list\na\nb\n", **acting(last_listed("list\na\n")))
        await told(stage, attach(stage, memory=memory), Refused, "other_scheme")
        longer = "list\na\nb\nc\n"
        await told(stage, attach(stage, memory=memory, scheme=longer), Attached)
        assert stage.state.record.scheme == longer
        await told(stage, attach(stage, "b", memory=memory, scheme="list\nb\n"), Refused)
        await told(stage, attach(stage, "b", memory=memory, scheme="list\na\n"), Attached)
        assert stage.state.record.scheme == longer


class TestLevel:
    """R36: every release speaks the protocol level that the cluster uses."""

    @pytest.mark.asyncio
    async def test_keeps_releases_out_that_do_not_speak_it(self, stage):
        await formed(stage, V1, admit(highest_level=3))
        await told(stage, commit(stage, level=2), Done)
        assert stage.state.record.level_revision == stage.state.record.revision
        await told(stage, commit(stage, level=3), Done)
        await told(stage, admit("b", "b1", highest_level=2), Refused, "level_too_low")
        await told(
            stage, admit("b", "b1", lowest_level=3, highest_level=4), Refused, "level_too_high"
        )
        await told(stage, admit("b", "b1", lowest_level=2, highest_level=4), Admitted)
        older = admit(token="a2", earlier_tokens=("a1",), highest_level=2)
        await told(stage, older, Refused, "level_too_low")

    @pytest.mark.asyncio
    async def test_never_falls(self, stage):
        await formed(stage, V1, admit(highest_level=2))
        await told(stage, commit(stage, level=2), Done)
        await told(stage, commit(stage, level=1), Refused, "level_lower")

    @pytest.mark.asyncio
    async def test_is_restored_unless_that_would_leave_a_member_behind(self, stage):
        await formed(stage, V1, admit(highest_level=2))
        saved = await stage.save()
        await told(stage, commit(stage, level=2), Done)
        memory = stage.state.record
        await stage.restore(saved)
        await told(stage, attach(stage, memory=memory), Attached)
        assert stage.state.record.level == 2
        await stage.restore(saved)
        await told(stage, admit("b", "b1"), Admitted)
        await told(stage, attach(stage, memory=memory), Refused, "left_behind")
        await stage.flush()
        await told(stage, attach(stage, memory=memory, highest_level=1), Refused, "level_too_low")


class TestInit:
    @pytest.mark.asyncio
    async def test_makes_the_record_once(self, stage):
        assert await told(stage, ReadRecord(), View) == View(None, SELF)
        first = await told(stage, Init("g", 3, HOUR_MS), View)
        assert (first.record.revision, first.record.bootstrap_expect) == (1, 3)
        again = await told(stage, Init("other", 1, 0), View)
        assert (again.record.generation, again.record.revision) == ("g", 1)

    @pytest.mark.asyncio
    async def test_begins_again_if_no_cluster_had_formed(self, stage):
        await stage.call(Init("g", 1, HOUR_MS))
        await stage.call(admit())
        await stage.call(SetHold("ann", "not today"))
        await stage.change_identity()
        assert (await told(stage, Init("h", 2, 0), View)).record.hold.by == "ann"
        assert stage.state.members == {}

    @pytest.mark.asyncio
    async def test_leaves_a_formed_cluster_alone(self, stage):
        await formed(stage)
        await stage.change_identity()
        assert (await told(stage, Init("h", 2, 0), View)).record.generation == "g"


class TestAdmit:
    @pytest.mark.asyncio
    async def test_needs_a_verified_store(self, stage):
        await told(stage, admit(), Unverified)
        await formed(stage)
        await stage.change_identity()
        await told(stage, admit(), Unverified)

    @pytest.mark.asyncio
    async def test_before_the_cluster_has_formed(self, stage):
        await stage.call(Init("g", 1, HOUR_MS))
        await told(stage, admit(), Admitted, "forming")
        await told(stage, admit("b", "b1", V3, V2, lease_ms=HOUR_MS, labels={"ä": '"'}), Admitted)

    @pytest.mark.asyncio
    async def test_serves_once_it_has_formed(self, stage):
        await formed(stage)
        again = await told(stage, admit(generation="g"), Admitted, "")
        assert (again.incarnation, again.membership) == (1, MembershipState.SERVING)
        newcomer = admit("b", "b1", V2, address="h:1", zone="z", incarnation=7)
        assert (await told(stage, newcomer, Admitted, "")).incarnation == 8

    @pytest.mark.asyncio
    async def test_again_keeps_what_it_operates_at(self, stage):
        await formed(stage)
        await stage.call(admit())
        seen = {"acknowledged_revision": 1, "operating_revision": 2}
        await stage.call(report(stage, operating=V1, failure="none", **seen))
        again = await told(stage, admit(installed=V2), Admitted, "")
        assert stage.state.members["a"].operating == V1
        assert again.acknowledged_revision == 1
        await told(stage, admit(token="a2", earlier_tokens=("a1",)), Admitted, "")
        assert stage.state.members["a"].operating is None

    @pytest.mark.parametrize(
        ("request_", "rule"),
        [
            (admit(generation="h"), "other_generation"),
            (admit(token="x"), "name_taken"),
            (admit(token="x", earlier_tokens=("y", "z")), "name_taken"),
            (admit("b", "b1", V1_0), "installed_below_acting"),
            (admit("b", "b1", V3, V3), "lowest_above_acting"),
            (admit("b", "b1", V11), "installed_below_acting"),
        ],
    )
    @pytest.mark.asyncio
    async def test_refuses(self, stage, request_, rule):
        await formed(stage, V2, admit(installed=V2))
        await told(stage, request_, Refused, rule)

    @pytest.mark.parametrize(
        ("record", "request_", "rule"),
        [
            (
                {"floor": V2, "probation": Probation(V2, 1)},
                admit("b", "b1", V1),
                "installed_below_floor",
            ),
            ({"acting": V2, "floor": V2}, admit("b", "b1", V2, V2), "lowest_above_data"),
            ({}, admit("b", "b1", V2, V11), "lowest_above_acting"),
        ],
    )
    @pytest.mark.asyncio
    async def test_a_new_node_is_refused_while_a_member_is_on_standby(
        self, stage, record, request_, rule
    ):
        await formed(stage)
        await stage.call(commit(stage, **record))
        await told(stage, request_, Refused, rule)
        member = replace(request_, id="a", token="a1", number=next(numbers))
        await told(stage, member, Admitted, rule)
        assert stage.state.members["a"].membership is MembershipState.STANDBY

    @pytest.mark.parametrize("token", ["a1", "a2"], ids=["running", "restarted"])
    @pytest.mark.asyncio
    async def test_a_members_older_software_is_recorded_and_does_not_serve(self, stage, token):
        await formed(stage, V2, admit(installed=V2))
        await stage.call(serves(stage, "a", 1, installed=V2, lowest=V1))
        older = admit(token=token, earlier_tokens=("a1",), generation="g", installed=V1)
        reply = await told(stage, older, Admitted, "installed_below_acting")
        member = stage.state.members["a"]
        assert reply.membership is member.membership is MembershipState.STANDBY
        assert (member.installed, member.operating) == (V1, None)

    @pytest.mark.asyncio
    async def test_an_excluded_start_never_returns(self, stage):
        await formed(stage)
        await stage.call(Exclude("a", "ann", "dead", True, 1))
        refused = await told(stage, admit(), Refused, "excluded")
        assert refused.tombstone.by == "ann"
        assert (await told(stage, admit(token="a2"), Admitted)).incarnation == 2


@pytest.mark.asyncio
async def test_check_ins_are_read_for_the_named_members(stage):
    labels, store = {"checked_in_at_ms": "7"}, stage.side.store
    await formed(stage, V1, *(admit(n, n, check_in_ms=5000, labels=labels) for n in "abc"))
    await stage.call(report(stage, "a"))
    members = (await store.call(ReadSnapshot())).snapshot.members
    read = await store.call(ReadCheckIns(("a", "b", "gone")))
    assert read.checked_in_ms == {name: members[name].checked_in_at_ms for name in "ab"}
    assert 7 < read.checked_in_ms["a"] <= read.now_ms


class TestSeeds:
    """Chance draws them, so the answers are not compared one by one."""

    @pytest.mark.asyncio
    async def test_are_where_other_members_gossip(self, stage):
        store = stage.side.store
        assert await store.call(FindSeeds("a", 0)) == SeedsFound(())
        names = [f"n{number}" for number in range(12)]
        await formed(stage, V1, *(admit(n, n, gossip=f"127.0.0.1:{n[1:]}") for n in names))
        await stage.call(admit("silent", "silent"))
        drawn = set()
        for draw in range(100):
            found = (await store.call(FindSeeds("n0", draw))).addresses
            assert len(set(found)) == len(found) <= 6
            drawn |= set(found)
        assert drawn == {f"127.0.0.1:{number}" for number in range(1, 12)}

    @pytest.mark.asyncio
    async def test_never_lead_to_the_loopback_of_another_machine(self, stage):
        places = {"127.0.0.1:1": "one", "[::1]:2": "two", "192.0.2.1:3": "one", "127.0.0.1:4": ""}
        joins = (admit(at[-1], at, gossip=at, loopback=place) for at, place in places.items())
        await formed(stage, V1, *joins)
        for network, ports in {"one": "14", "two": "24", "*": "34", "": "1234"}.items():
            found = await stage.side.store.call(FindSeeds("new", 0, network))
            assert {address[-1] for address in found.addresses} == set(ports)

    @pytest.mark.asyncio
    async def test_a_member_keeps_its_gossip_address_during_a_verification(self, stage):
        await formed(stage, V1, admit("a", "a1", gossip="127.0.0.1:1"), admit("b", "b1"))
        await stage.change_identity()
        await told(stage, attach(stage, "a", gossip="127.0.0.1:2"), Attached)
        assert await stage.side.store.call(FindSeeds("b", 0)) == SeedsFound(("127.0.0.1:2",))

    @pytest.mark.asyncio
    async def test_a_copied_store_does_not_lead_to_the_cluster_that_it_is_from(self, stage):
        await formed(stage, V1, admit("a", "a1", gossip="127.0.0.1:1"), admit("b", "b1"))
        await stage.change_identity()
        await told(stage, attach(stage, "c", gossip="127.0.0.1:3"), Attached)
        assert await stage.side.store.call(FindSeeds("d", 0)) == SeedsFound(("127.0.0.1:3",))


class TestReport:
    @pytest.mark.asyncio
    async def test_a_check_in_is_noted_without_a_broadcast(self, stage):
        await formed(stage, V1, admit(check_in_ms=5000))
        before = stage.state.members_revision
        await stage.call(ReadSnapshot(calls_roll=True))
        await told(stage, report(stage), Done)
        assert (await stage.call(ReadSnapshot())).snapshot.members["a"].checked_in_at_ms
        assert stage.state.members_revision == before

    @pytest.mark.asyncio
    async def test_publishes_only_changes(self, stage):
        await formed(stage, V1, admit(lease_ms=HOUR_MS))
        before = stage.state.members_revision
        await told(stage, report(stage), Done)
        assert stage.state.members_revision == before
        await stage.let_time_pass()
        await told(stage, report(stage), Done)
        for change in (
            {"membership": MembershipState.SERVING},
            {"acknowledged_revision": 2},
            {"operating": V1},
            {"operating_revision": 2},
            {"failure": 'a "b" \\ \u20ac \n \x00 \x7f'},
        ):
            before = stage.state.members_revision
            await told(stage, report(stage, **change), Done)
            assert stage.state.members_revision == before + 1
        before = stage.state.members_revision
        member = stage.state.members["a"]
        await told(stage, report(stage, operating=V1_0, failure=member.failure), Done)
        assert stage.state.members_revision == before

    @pytest.mark.asyncio
    async def test_another_spelling_or_build_is_shown_and_serves_on(self, stage):
        await formed(stage)
        for text in ("1.0.0", "1.0+g1a2b"):
            before = stage.state.members_revision
            await told(
                stage, report(stage, installed=V(text), membership=MembershipState.SERVING), Done
            )
            member = stage.state.members["a"]
            assert (str(member.installed), member.membership) == (text, MembershipState.SERVING)
            assert stage.state.members_revision == before + 1

    @pytest.mark.parametrize("changed", [{"installed": V1}, {"lowest": V2}])
    @pytest.mark.asyncio
    async def test_other_versions_are_recorded_and_serve_only_once_admitted(self, stage, changed):
        await formed(stage, V1, admit(installed=V2))
        before = stage.state.members_revision
        await told(stage, report(stage, membership=MembershipState.SERVING, **changed), Done)
        member = stage.state.members["a"]
        assert member.membership is MembershipState.STANDBY
        assert stage.state.members_revision == before + 1
        for name, version in changed.items():
            assert getattr(member, name) == version

    @pytest.mark.asyncio
    async def test_records_software_installed_while_away(self, stage):
        await formed(stage, V2, admit(installed=V2))
        await told(stage, report(stage, membership=MembershipState.AWAY, installed=V1), Done)
        member = stage.state.members["a"]
        assert (member.membership, member.installed) == (MembershipState.AWAY, V1)

    @pytest.mark.asyncio
    async def test_refuses(self, stage):
        await told(
            stage, Report("a", 1, "g", 1, V1, V1, MembershipState.SERVING, 0, None, 0), Unverified
        )
        await formed(stage)
        await told(stage, report(stage, generation="h"), Refused, "other_generation")
        await told(stage, report(stage, incarnation=2), NotMember)
        await told(stage, replace(report(stage), id="b"), NotMember)
        late = report(stage)
        await stage.call(Exclude("a", "ann", "dead", True, 1))
        assert (await told(stage, late, NotMember)).tombstone.reason == "dead"
        await stage.change_identity()
        await told(stage, late, Unverified)


class TestLeave:
    @pytest.mark.asyncio
    async def test_removes(self, stage):
        await told(stage, Leave("a", 1, "g"), Unverified)
        await formed(stage)
        await told(stage, Leave("a", 1, "h"), Unverified)
        await told(stage, Leave("a", 2, "g"), NotMember)
        await told(stage, Leave("b", 1, "g"), NotMember)
        await told(stage, Leave("a", 1, "g"), Done)
        assert stage.state.members == {}
        await told(stage, Leave("a", 1, "g"), NotMember)

    @pytest.mark.asyncio
    async def test_needs_no_verified_store(self, stage):
        await formed(stage)
        await stage.change_identity()
        await told(stage, Leave("a", 1, "g"), Done)


class TestExclude:
    @pytest.mark.asyncio
    async def test_is_not_needed_for_the_name_of_a_member_whose_lease_has_ended(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1", lease_ms=HOUR_MS))
        await told(stage, admit("b", "other disk"), Refused, "name_taken")
        await stage.let_time_pass()
        await told(stage, admit("a", "other disk"), Refused, "name_taken")
        await told(stage, admit("b", "other disk", V2, V2), Refused, "lowest_above_acting")
        assert (await told(stage, admit("b", "other disk", bake_ms=7), Admitted)).incarnation == 3

    @pytest.mark.asyncio
    async def test_ends_a_member_that_lingers_after_it_has_left(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1"))
        await told(stage, Leave("b", 2, stage.state.record.generation, HOUR_MS), Done)
        assert stage.state.members["b"].membership is MembershipState.STANDBY
        await told(stage, Exclude("b", "m", "silent", False, 2), Refused, "lease_runs")
        await stage.let_time_pass()
        await told(stage, Exclude("b", "m", "silent", False, 2), Done)

    @pytest.mark.asyncio
    async def test_needs_the_end_of_a_lease_or_an_operators_word(self, stage):
        await told(stage, Exclude("a", "ann", "dead", True, 1), Unverified)
        await formed(stage, V1, admit(), admit("b", "b1", lease_ms=HOUR_MS))
        judged = Exclude("a", "ann", "dead", False, 1)
        await told(stage, judged, Refused, "may_be_alive")
        await told(stage, replace(judged, incarnation=2), Conflict)
        await told(stage, replace(judged, id="c"), NotMember)
        leased = Exclude("b", "m", "silent", False, 2)
        await told(stage, leased, Refused, "lease_runs")
        await told(stage, replace(judged, confirm_stopped=True), Done)
        await stage.let_time_pass()
        await told(stage, leased, Done)
        assert (await told(stage, leased, NotMember)).tombstone.incarnation == 2

    @pytest.mark.asyncio
    async def test_for_a_master_by_its_mastership_and_the_lease_that_it_saw(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1", lease_ms=HOUR_MS))
        epoch, until_ms = stage.state.record.epoch, stage.state.members["b"].lease_until_ms
        judged = Exclude("b", "m", "silent", False, 2, "m1", epoch, until_ms)
        await told(stage, replace(judged, token="another"), Fenced)
        await told(stage, replace(judged, epoch=epoch + 1), Fenced)
        await told(stage, judged, Refused, "lease_runs")
        await stage.let_time_pass()
        await told(stage, replace(judged, lease_until_ms=2), Refused, "lease_runs")
        await told(stage, replace(judged, id="a", incarnation=1), Refused, "may_be_alive")
        judged = replace(judged, lease_until_ms=stage.state.members["b"].lease_until_ms)
        await told(stage, judged, Done)

    @pytest.mark.asyncio
    async def test_for_a_master_only_once_the_store_is_verified(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1", lease_ms=HOUR_MS))
        epoch, until_ms = stage.state.record.epoch, stage.state.members["b"].lease_until_ms
        judged = Exclude("b", "m", "silent", False, 2, "m1", epoch, until_ms)
        await stage.change_identity()
        await stage.call(attach(stage, quarantine_ms=HOUR_MS))
        await stage.let_time_pass()
        await told(stage, judged, Unverified)
        await told(stage, replace(judged, token="", epoch=0), Done)  # a person may

    @pytest.mark.asyncio
    async def test_waits_for_the_end_of_a_quarantine(self, stage):
        await formed(stage)
        exclude = Exclude("a", "ann", "dead", True, 1)
        await stage.change_identity()
        await told(stage, exclude, Unverified)
        await stage.call(attach(stage, quarantine_ms=HOUR_MS))
        await told(stage, exclude, Unverified)
        await stage.let_time_pass()
        await told(stage, exclude, Done)


class TestAttach:
    @pytest.mark.asyncio
    async def test_restores_lost_state(self, stage):
        await formed(stage)
        attaching = attach(stage, quarantine_ms=HOUR_MS, lease_ms=HOUR_MS)
        await stage.flush()
        await told(stage, attaching, Attached)
        assert stage.state.record.epoch == attaching.persisted_record.epoch + 1000
        await told(stage, attaching, Conflict)
        await told(stage, attach(stage, memory=attaching.persisted_record), Attached)

    @pytest.mark.asyncio
    async def test_the_epoch_is_past_any_that_an_old_cluster_can_have_given(self, stage):
        await formed(stage)
        old = replace(stage.state.record, created_at_ms=1)
        attaching = attach(stage, memory=old)
        await stage.flush()
        await told(stage, attaching, Attached)
        assert stage.state.record.epoch > clock_ms() - HOUR_MS

    @pytest.mark.asyncio
    async def test_lifted_epochs_follow_the_clock_too(self, stage):
        await formed(stage)
        old = replace(stage.state.record, created_at_ms=clock_ms() - HOUR_MS)
        attaching = attach(stage, memory=replace(old, epoch=old.lifted_epoch + 1))
        await stage.flush()
        restored = (await stage.side.store.call(attaching)).view.record
        assert restored.epoch > old.lifted_epoch + HOUR_MS / 2

    @pytest.mark.asyncio
    @pytest.mark.skipif(IS_ANONYMOUS, reason="there, every epoch follows the age of the cluster")
    async def test_each_claim_follows_the_clock_once_the_epochs_are_lifted(self, stage):
        await formed(stage)
        await stage.set_created(clock_ms() - HOUR_MS)
        for token, floor, least in (
            ("n1", 0, 0),
            ("n2", stage.state.record.lifted_epoch, epoch_by_clock(clock_ms())),
        ):
            await stage.ask_lock(ReleaseLock(stage.state.lock.token))
            await stage.ask_lock(AcquireLock(token, HOUR_MS))
            assert least <= (await stage.call(Claim("n", token, floor))).epoch < least + HOUR_MS

    @pytest.mark.asyncio
    async def test_replaces_a_cluster_that_has_not_formed(self, stage):
        await formed(stage)
        attaching = attach(stage)
        await stage.flush()
        await stage.call(Init("h", 1, HOUR_MS))
        await stage.call(admit("b", "b1"))
        await told(stage, attaching, Attached)
        assert stage.state.members.keys() == {"a"}

    @pytest.mark.asyncio
    async def test_refuses(self, stage):
        await formed(stage)
        await stage.change_identity()
        await told(stage, attach(stage, memory=ClusterRecord("h")), Refused, "other_generation")
        await told(stage, attach(stage, incarnation=0, token="x"), Refused)
        late = attach(stage)
        await stage.call(attach(stage, quarantine_ms=0))
        await stage.let_time_pass()
        await stage.call(Exclude("a", "ann", "dead", True, 1))
        await told(stage, late, Refused)
        await told(stage, attach(stage, token="a2"), Attached)

    @pytest.mark.asyncio
    async def test_a_node_without_state_may_be_on_standby(self, stage):
        nothing = attach(stage, memory=None, membership=MembershipState.STANDBY)
        await told(stage, nothing, Unverified)
        await formed(stage)
        await told(stage, attach(stage, "b", memory=None), Attached)
        await stage.change_identity()
        await told(stage, attach(stage, "b", memory=None, installed=V1), Attached)
        await stage.let_time_pass()
        await stage.call(Claim("m", "m1", 0))
        await told(stage, commit(stage, repair=True), Done)
        await stage.call(commit(stage, **acting(V2)))
        await told(stage, admit("b", "b1", V1), Refused, "installed_below_acting")
        assert stage.state.members.keys() == {"a"}

    @pytest.mark.asyncio
    async def test_reports_that_nothing_was_lost(self, stage):
        await formed(stage)
        await told(stage, attach(stage), Attached)
        assert stage.state.record.identity == SELF

    @pytest.mark.asyncio
    async def test_rises_above_an_epoch_that_only_a_disk_knows(self, stage):
        await formed(stage)
        lost = replace(stage.state.record, epoch=stage.state.record.epoch + 10**6)
        await told(stage, attach(stage, memory=lost), Attached)
        assert stage.state.record.epoch >= lost.epoch

    @pytest.mark.asyncio
    async def test_starts_a_verification_of_an_outdated_store(self, stage):
        await formed(stage, V1, admit(installed=V2), admit("b", "b1", V2))
        saved = await stage.save()
        await stage.call(commit(stage, **acting(V2)))
        await stage.call(SetHold("ann", "why"))
        memory = stage.state.record
        await stage.restore(saved)
        await told(stage, attach(stage, memory=memory, quarantine_ms=HOUR_MS), Attached)
        assert stage.state.record.acting == V2
        await told(stage, attach(stage, "b", memory=saved[0].record), Attached)

    @pytest.mark.asyncio
    async def test_a_raise_counts_more_than_the_number_of_the_revision(self, stage):
        await formed(stage, V1, admit(installed=V2))
        saved = await stage.save()
        await stage.call(commit(stage, **acting(V2)))
        memory = stage.state.record
        await stage.restore(saved)
        for _ in range(3):
            await stage.call(SetHold("ann", "why"))
        await told(stage, attach(stage, memory=memory), Attached)
        assert stage.state.record.acting == V2
        assert stage.state.record.hold is not None

    @pytest.mark.asyncio
    async def test_includes_every_member(self, stage):
        await formed(stage, V1, admit(installed=V2))
        saved = await stage.save()
        await stage.call(commit(stage, **acting(V2)))
        memory = stage.state.record
        await stage.restore(saved)
        await stage.call(admit("b", "b1", V1))
        await told(stage, attach(stage, memory=memory), Refused, "left_behind")

    @pytest.mark.asyncio
    async def test_an_older_state_only_starts_a_verification(self, stage):
        await formed(stage)
        old = stage.state.record
        await stage.call(commit(stage, **acting(V2)))
        await stage.change_identity()
        await told(stage, attach(stage, memory=old), Attached)
        await told(stage, attach(stage, memory=replace(old, epoch=5000)), Attached)
        assert (stage.state.record.acting, stage.state.record.epoch) == (V2, 5000)
        await stage.change_identity()
        await told(stage, attach(stage, memory=old), Attached)

    @pytest.mark.asyncio
    async def test_a_start_that_was_never_admitted_gets_an_incarnation(self, stage):
        await formed(stage)
        await stage.change_identity()
        started = {"token": "a2", "membership": MembershipState.STANDBY, "operating": None}
        await told(stage, attach(stage, **started), Attached)
        operating = {"token": "b1", "membership": MembershipState.SERVING, "operating": V1}
        await told(stage, attach(stage, "b", incarnation=9, **operating), Attached)

"""The names of the reasons for which requests are refused.

The Lua scripts answer with the same names. API clients read them as `rule` in an error's JSON.
"""

from __future__ import annotations

from peerupgrade.base.wording.described import Described


class Rule(Described):
    """The reasons for which a request can be refused, such as a release that is too old."""

    # Admission by version
    FORMING = "forming", "The cluster has not formed yet."
    INSTALLED_BELOW_ACTING = (
        "installed_below_acting",
        "The installed version is older than the acting version.",
    )
    INSTALLED_BELOW_FLOOR = (
        "installed_below_floor",
        "The installed version is older than the next acting version.",
    )
    LOWEST_ABOVE_ACTING = (
        "lowest_above_acting",
        "The release does not support the acting version any longer.",
    )
    LOWEST_ABOVE_DATA = "lowest_above_data", "The release cannot read the oldest shared data."
    RELEASE_REMOVED = "release_removed", "The release was rolled back."
    FORMAT_MISSING = "format_missing", "The release lacks a format in which records are stored."
    DOWNGRADE_UNCONFIRMED = (
        "downgrade_unconfirmed",
        "Some members have not confirmed a downgrade yet, or records are being converted back.",
    )
    # Identity
    NAME_TAKEN = "name_taken", "The name belongs to another node."
    EXCLUDED = "excluded", "The node was excluded; start it again."
    OTHER_GENERATION = "other_generation", "The state directory belongs to another cluster."
    OTHER_STORE = "other_store", "The cluster of the state directory is in another store."
    OTHER_SCHEME = "other_scheme", "The node compares versions in another way than the cluster."
    LEVEL_TOO_LOW = (
        "level_too_low",
        "The release of peerupgrade does not speak the protocol level of the cluster.",
    )
    LEVEL_TOO_HIGH = (
        "level_too_high",
        "The release of peerupgrade no longer speaks the protocol level of the cluster.",
    )
    OLDER_RELEASE = (
        "older_release",
        "The release of peerupgrade on some nodes is too old for what was asked.",
    )
    LEFT_BEHIND = (
        "left_behind",
        "The node has operated at a newer version than the cluster can reach.",
    )
    # Exclusion
    MAY_BE_ALIVE = (
        "may_be_alive",
        "A member without a lease may still run; confirm that it has stopped.",
    )
    LEASE_RUNS = "lease_runs", "The lease of the member has not ended yet."
    # Slots: permissions to take members down
    BUDGET_SPENT = "budget_spent", "Too many other nodes are down."
    SLOT_TAKEN = "slot_taken", "The slot of the node belongs to another owner."
    NAME_OF_ROLLOUT = "name_of_rollout", "Rollouts take their slots under such a name."
    SLOT_IN_USE = "slot_in_use", "The node was not down and up again since its slot was taken."
    NO_SLOT = "no_slot", "The node has no slot."
    # Changes of the cluster record
    NOT_HELD = "not_held", "The master has lost its lock."
    HELD = "held", "An operator holds the acting version."
    ACTING_LOWER = "acting_lower", "The acting version never falls without a downgrade."
    LEVEL_LOWER = "level_lower", "The protocol level never falls."
    HELD_BY_ROLLOUT = "held_by_rollout", "A rollback is in progress."
    NEWER_DOCUMENTS = (
        "newer_records",
        "Shared data is in a format that the older version cannot read.",
    )
    NO_DOWNGRADE = "no_downgrade", "No downgrade was requested."
    NOT_LOWER = "not_lower", "The cluster does not act at a newer version."
    NOT_SETTLED = "not_settled", "Some members have not confirmed the acting version yet."
    UPGRADE_UNDER_WAY = "upgrade_under_way", "An upgrade is in progress."
    LOWEST_ABOVE_TARGET = "lowest_above_target", "A member does not support the older version."
    INSTALLED_BELOW_TARGET = (
        "installed_below_target",
        "A member has a version that is older still.",
    )
    HOOK_HAS_RUN = "step_has_run", "Hooks of the program have run that cannot be undone."
    NO_MIGRATION = "no_migration", "No unfinished migration has this version and name."
    NO_HOLD = "no_hold", "No hold is set."
    NO_BAKE = "no_bake", "No bake time is running."
    NO_FREEZE = "no_freeze", "There is no such freeze."
    PERIOD_OVER = "period_over", "The period has ended already."
    NO_PAUSE = "no_pause", "Nothing is paused."
    UNVERIFIED = "unverified", "The store may have lost writes and is not verified yet."
    BUSY = "busy", "The cluster record keeps changing; try again."
    # Mastership
    NOT_MASTER = "not_master", "Another node is the master."
    FENCED = "fenced", "A newer master has taken over."
    # Hooks of the application
    HOOK_NOT_DUE = "step_not_due", "The hook of the program is not due."
    HOOK_FINISHED = "step_finished", "The hook of the program has succeeded already."
    LATE = "late", "A later run of the hook has saved its own progress."
    # Shared data
    NO_CODECS = "no_codecs", "The program of the node cannot read these records."
    # Rollouts
    NO_ROLLOUT = "no_rollout", "No rollout is in progress."
    ROLLOUT_UNDER_WAY = "rollout_under_way", "A rollout is in progress."
    DOWNGRADE_UNDER_WAY = "downgrade_under_way", "A downgrade is in progress."
    REPARTITION_UNDER_WAY = "repartition_under_way", "Records are being moved to other partitions."
    SAME_PARTITIONS = "same_partitions", "The shared data has this number of partitions already."
    LOSSY_CONVERSION = (
        "lossy_conversion",
        "Records would lose fields that nobody has named as lossy.",
    )
    SKIPPED_RECORDS = "skipped_records", "Records that were set aside would be lost."
    PARTITIONS_IN_USE = (
        "partitions_in_use",
        "The store has forgotten an earlier move to as many partitions, whose records remain.",
    )
    EPHEMERAL = "ephemeral", "Only ephemeral nodes are concerned, and their platform replaces them."
    BLIND = "blind", "Nothing can show that the release runs and works on some host."
    NOTHING_TO_DO = "nothing_to_do", "Every node has the version already."
    NOTHING_TO_ABORT = (
        "nothing_to_abort",
        "The named upgrade is not the latest rollout, has another owner, or is undone already.",
    )
    OTHER_ROLLOUT = "other_rollout", "The named rollout has ended, or is being rolled back."
    NOTHING_TO_RETRY = "nothing_to_retry", "No step of the node has failed."
    UNKNOWN_RELEASE = "unknown_release", "The cluster has no record of the older release."
    NOTHING_TO_ROLL_BACK = "nothing_to_roll_back", "No node has the version of the last rollout."
    ABORTED = "aborted", "The rollout was aborted already."
    ROLLING_BACK = "rolling_back", "The rollout is being rolled back."
    SKIPPED = "skipped", "The node was skipped already."
    ACTING_RISEN = (
        "acting_risen",
        "The acting version has risen, so the older release cannot return.",
    )
    TURN_STOPPED = "turn_stopped", "The upgrade of a node waits for an operator."
    UNHEALTHY = "unhealthy", "A program is unhealthy."


def rule_text(rule: str) -> str:
    """Put a refusal's rule into words, as a clause. One of a newer release is only quoted."""
    for known in Rule:
        if known == rule:
            meaning = known.meaning.removesuffix(".")
            return meaning[0].lower() + meaning[1:]
    return f"the store refuses it ({rule})"

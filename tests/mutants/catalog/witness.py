"""Faults in the rules of the witness. The numbers are those in :mod:`anchor.raft.witness`."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

_RECORD = "raft/witness/record.py"
_CLIENT = "raft/witness/client.py"
_HOLDERS = "raft/witness/holders.py"


def _tested(module: str, test: str, claim: str = "assert ") -> Tested:
    return Tested(f"tests/raft/witness/test_{module}.py::test_{test}", claim)


WITNESS = (
    Mutant(
        "witness-votes-twice",
        "the witness votes for two candidates in one term (rule 3)",
        _RECORD,
        "term == self.term and self.voted_for in {None, candidate}",
        "term == self.term",
        _tested("rules", "the_witness_votes_once_per_term", "two leaders"),
    ),
    Mutant(
        "witness-vote-of-earlier-term",
        "a candidate counts the witness's vote from an earlier election (rule 3)",
        "raft/elections.py",
        "core.role is Role.CANDIDATE and record.term == core.term",
        "core.role is Role.CANDIDATE",
        _tested("rules", "a_vote_from_an_earlier_election_elects_nobody", "before durable"),
    ),
    Mutant(
        "witness-asked-too-early",
        "a candidate asks the witness before the other votes are durable (rule 3)",
        "raft/candidacy.py",
        "self.may_ask_witness and configuration.is_quorum_with_witness(self.granted)",
        "self.may_ask_witness and configuration.witness_votes",
        _tested("rules", "a_candidate_asks_only_once_its_own_vote_is_durable", "before durable"),
    ),
    Mutant(
        "witness-ignores-holders",
        "the witness elects a stale member without a holder's vote (rule 3)",
        _RECORD,
        "has_holder_vote or not self.needs_holder_vote(last_entry[0])",
        "True",
        _tested("rules", "a_member_that_has_the_floor_still_needs_a_holder", "lacks a committed"),
    ),
    Mutant(
        "witness-holder-by-name",
        "a new data directory votes as the holder that it replaced (rule 3)",
        _CLIENT,
        "member_id in member_ids and configuration.has_incarnation(member_id, incarnation)",
        "member_id in member_ids",
        _tested("rules", "a_holder_is_a_data_directory_and_not_a_name"),
    ),
    Mutant(
        "witness-ignores-floor",
        "the witness elects a member whose log is below the floor (rule 4)",
        _RECORD,
        "last_entry >= self.floor and is_complete",
        "is_complete",
        _tested(
            "membership",
            "a_removed_stale_member_gets_no_vote_after_the_holders_are_cleared",
            "lacks a committed",
        ),
    ),
    Mutant(
        "witness-floor-below-commit",
        "the floor does not cover what earlier holders have committed (rule 4)",
        _HOLDERS,
        "max(self._core.commit_index, self._leader.first_index)",
        "self._leader.first_index",
        _tested(
            "membership",
            "a_removed_stale_member_gets_no_vote_after_the_holders_are_cleared",
            "lacks a committed",
        ),
    ),
    Mutant(
        "witness-written-by-deposed-leader",
        "a leader records holders although the record has a later term (rule 1)",
        _CLIENT,
        "if record.term > core.term:",
        "if record.term < 0:",
        _tested("rules", "a_deposed_leader_does_not_record_holders"),
    ),
    Mutant(
        "witness-term-not-raised",
        "a leader's write leaves the record open to leaders of earlier terms (rule 1)",
        _RECORD,
        "            term=term,\n",
        "",
        _tested("rules", "a_leader_s_write_raises_the_term"),
    ),
    Mutant(
        "witness-conflict-ignored",
        "a swap that has failed counts as confirmed (rule 2)",
        _CLIENT,
        "if is_swapped and self._written is not None:",
        "if self._written is not None:",
        _tested("rules", "holders_count_only_once_the_swap_is_confirmed"),
    ),
    Mutant(
        "witness-late-response",
        "the response to an abandoned swap confirms a later one (rule 2)",
        _CLIENT,
        "if request is None or request.number != number:",
        "if request is None:",
        _tested("rules", "the_response_to_an_abandoned_request_confirms_no_other"),
    ),
    Mutant(
        "witness-holders-of-earlier-term",
        "a leader relies on holders that it recorded in an earlier term (rule 2)",
        _HOLDERS,
        "if record is self._attempt:",
        "if record:",
        _tested("rules", "holders_of_an_earlier_term_do_not_count"),
    ),
    Mutant(
        "witness-any-holder",
        "an entry is committed as soon as one holder has it (rule 2)",
        "raft/configuration.py",
        "value = min(map(value_of, holders))",
        "value = max(map(value_of, holders))",
        _tested("rules", "an_entry_needs_all_holders", "without a quorum"),
    ),
    Mutant(
        "witness-holders-outlast-swap",
        "a leader still relies on holders that a late swap may remove (rule 5)",
        _HOLDERS,
        "        self._confirmed = None  # the swap may take effect even if it reports a failure\n",
        "",
        _tested("rules", "holders_no_longer_count_once_another_swap_is_issued"),
    ),
    Mutant(
        "witness-lease-outlasts-holders",
        "a lease that only the holders granted stays valid without them",
        _HOLDERS,
        "self._leader.end_lease()",
        "pass",
        _tested("rules", "a_lease_from_the_holders_ends_with_their_use"),
    ),
    Mutant(
        "witness-read-without-holders",
        "a degraded leader confirms reads without asking the other holders",
        "raft/leader.py",
        "self._core.id:\n            return self._rounds.current",
        "self._core.id or self.holders.in_use:\n            return self._rounds.current",
        _tested("rules", "the_holders_confirm_reads_and_renew_the_lease"),
    ),
    Mutant(
        "witness-foreign-record",
        "another cluster's record elects a leader",
        _CLIENT,
        "if record.witness_id != witness.id:",
        "if not record.witness_id:",
        _tested("record", "an_untrusted_record_elects_nobody_and_is_not_overwritten"),
    ),
    Mutant(
        "witness-rollback-trusted",
        "a record that is older than one seen before is trusted",
        _CLIENT,
        "self.record is not None and record.precedes(self.record)",
        "self.record is not None and record.version < 0",
        _tested("record", "a_restarted_member_compares_with_what_it_has_stored"),
    ),
    Mutant(
        "witness-rollback-continues",
        "a degraded leader commits although a rolled-back record could elect the stale member",
        _CLIENT,
        "self._core.step_down()",
        "pass",
        _tested("record", "a_degraded_leader_stops_for_good_if_another_member_could_lead"),
    ),
    Mutant(
        "witness-single-voter-change",
        "a voter and the witness's vote change in one step, without a joint configuration",
        "raft/configuration.py",
        "<= 1 and self.witness is None:",
        "<= 1:",
        _tested("membership", "one_more_or_fewer_voter_needs_a_joint_configuration"),
    ),
    Mutant(
        "witness-replaced-in-one-step",
        "two witnesses can vote at once while one replaces the other",
        "raft/configuration.py",
        "if target.witness != self.witness and not is_alone:",
        "if target.witness != self.witness and is_alone is None:",
        _tested("membership", "the_witness_changes_in_a_step_of_its_own", "DID NOT RAISE"),
    ),
    Mutant(
        "witness-floor-not-durable",
        "a crash leaves a floor that no log reaches, so that nobody can be elected",
        _HOLDERS,
        "return healthy if min(map(match_index_of, healthy)) >= self._floor_index else None",
        "return healthy",
        _tested("rules", "the_floor_is_durable_on_the_holders_before_it_is_recorded", "not within"),
    ),
)

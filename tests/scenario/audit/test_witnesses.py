"""Tests the submission of checkpoints to outside witnesses (docs/operations/auditing.md)."""

import copy
import subprocess
from contextlib import closing

import pytest

from support.api.device import new_accounts
from support.audit import audit_api as api
from support.ctl.doctor import doctor
from support.server import QUIPUD, Cluster
from support.testenv import WAIT_S
from support.waiting import until


class Setup:
    """A cluster with one shard and two witnesses, both of which must cosign."""

    def __init__(self, cluster, witnesses):
        self.cluster, self.witnesses = cluster, witnesses
        (self.sender,), (self.recipient,) = new_accounts(cluster.any(), 2)
        api.wait_signed(cluster.any())
        for witness in witnesses:
            witness.register(cluster.any())

    def send(self):
        api.send_messages(self.cluster.any(), self.sender, self.recipient.account, 3)

    def assert_witnessed(self):
        shard, = api.wait_signed(self.cluster.any(), "witnessed")
        checkpoint = api.witnessed_checkpoint(self.cluster.any())
        assert checkpoint.size == shard["end"]
        assert all(checkpoint.is_signed_by(witness.key) for witness in self.witnesses)
        return checkpoint

    def term(self):
        return max(node.admin("shards", shard=0)["shards"][0]["term"]
                   for node in self.cluster.running())

    def wait_event(self, text):
        until(lambda: any(text in node.process.log for node in self.cluster.running()), text)


@pytest.fixture(scope="module")
def running():
    with closing(api.Witness("a.example")) as a, closing(api.Witness("b.example")) as b:
        with Cluster(shards=1, settings=[
                f"witness.servers={a.setting}, {b.setting}/", "witness.quorum=2",
                "witness.interval=20ms", "audit.checkpoint_interval=50ms"]) as cluster:
            yield Setup(cluster, (a, b))


@pytest.fixture
def setup(running):
    running.send()
    running.assert_witnessed()
    return running


def test_trust_file_and_senders_proofs_have_the_witnesses(setup):
    node = setup.cluster.any()
    trust = node.admin("audit-trust")["trust"].splitlines()
    assert {"quorum 2", "witness-quorum 2", *(f"witness {w.key}" for w in setup.witnesses)} <= {
        *trust}
    ack, = api.send_messages(node, setup.sender, setup.recipient.account, 1)
    _, _, checkpoint = api.verify_proof(api.fetch(
        node, f"/v1/messages/proof?shard=0&offset={ack['offset']}", setup.sender.token))
    assert all(checkpoint.is_signed_by(witness.key) for witness in setup.witnesses)


def test_witness_with_an_older_tree_gets_a_proof_from_that_size(setup):
    witness = setup.witnesses[0]
    older = dict(witness.trees)
    setup.send()
    setup.assert_witnessed()
    witness.trees, witness.statuses, term = older, [], setup.term()
    setup.send()
    setup.assert_witnessed()
    assert witness.statuses[0] == 409 and 200 in witness.statuses
    assert witness.statuses[:2] == [409, 200] or setup.term() != term   # a new leader starts over


def test_outage_of_a_witness_keeps_the_last_checkpoint_that_had_a_quorum(setup):
    (healthy, failing), before = setup.witnesses, setup.assert_witnessed()
    failing.fault, failing.statuses, term = 503, [], setup.term()
    setup.send()
    setup.wait_event("event=witness_unreachable witness=b.example status=503")
    shard, = api.wait_signed(setup.cluster.any())
    until(lambda: healthy.trees[before.origin][0] == shard["end"], "the healthy witness")
    submissions, failures = len(healthy.statuses), len(failing.statuses)
    until(lambda: len(failing.statuses) >= failures + 2, "two retries")
    assert api.witnessed_checkpoint(setup.cluster.any()).size == before.size
    until(lambda: "unwitnessed records" in str(doctor("-d", setup.cluster.any().data)),
          "a warning from doctor")
    failing.fault = None
    setup.assert_witnessed()
    # The witness may not have counted the last submission yet, and a new leader submits again.
    assert len(healthy.statuses) <= submissions + 1 or setup.term() != term


@pytest.mark.parametrize("growth, reason", [(0, "the checkpoint is inconsistent"),
                                            (1000, "the witness has cosigned a larger tree")])
def test_witness_that_saw_another_history_is_reported(setup, growth, reason):
    witness, before = setup.witnesses[0], setup.assert_witnessed()
    witness.trees[before.origin] = before.size + growth, bytes(32)
    setup.send()
    setup.wait_event(f'reason="{reason}')
    assert api.witnessed_checkpoint(setup.cluster.any()).size == before.size
    witness.trees[before.origin] = before.size, before.root


def test_cosignature_by_another_key_is_not_stored(setup):
    witness, before = setup.witnesses[0], setup.assert_witnessed()
    key = witness.private_key
    witness.private_key = copy.copy(key)    # keeps the key ID
    witness.private_key.private = setup.witnesses[1].private_key.private
    setup.send()
    setup.wait_event("the response has no valid cosignature")
    assert api.witnessed_checkpoint(setup.cluster.any()).size == before.size
    witness.private_key = key


def test_new_leader_continues_the_submissions(setup):
    setup.cluster.nodes[setup.cluster.leader_of(0)].kill()
    setup.send()
    setup.assert_witnessed()


def test_invalid_settings_are_reported(running):
    witness = running.witnesses[0]
    for setting, error in ((f"witness.servers={witness.key}", "not followed by an HTTP URL"),
                           ("witness.servers=a+b+c http://a", "cannot use witness.servers"),
                           (f"witness.servers={witness.setting},{witness.setting}", "twice"),
                           ("witness.quorum=1", "lists only 0")):
        result = subprocess.run([QUIPUD, "--check-config", "--set", setting], capture_output=True,
                                text=True, timeout=WAIT_S)
        assert result.returncode and error in result.stderr, result.stderr

"""Gives outputs of corosync-quorumtool to the parsers of the installed pcs and crmsh.

The argument is a JSON file with each output and the values that it has to yield.
pvecm has no parser: it executes the tool in its own place.
"""

import json
import sys

from crmsh import utils as crmsh
from pcs.lib.corosync.live import QuorumStatusFacade

with open(sys.argv[1], encoding="utf-8") as file:
    outputs = json.load(file)
assert outputs

for shown in outputs:
    text = shown["text"]

    pcs = QuorumStatusFacade.from_string(text)
    assert pcs.is_quorate == shown["is_quorate"], text
    assert pcs.votes_needed_for_quorum == shown["quorum"], text
    assert pcs.qdevice_votes == shown["device"], text
    assert sorted(node.votes for node in pcs.node_list) == sorted(shown["members"].values()), text

    # crmsh runs the tool by itself.
    crmsh.get_stdout_or_raise_error = lambda *_, **__: text
    assert crmsh.is_quorate() == shown["is_quorate"], text
    assert crmsh.get_quorum_votes_dict() == {"Expected": str(shown["expected"]), "Total": str(shown["total"])}, text

waiting = sum(1 for shown in outputs if shown["waiting"])
print(f"pcs and crmsh parse {len(outputs)} outputs, {waiting} of them with a Waiting line")

"""Commands that restart no node: `make finalize`, `backup`, `rotate-authority` and others.

They run in a container, because the cluster's directory is in a volume and names mesh addresses.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from stackctl import StackError, preflight, say, settings
from stackctl.docker import must
from stackctl.lifecycle import begin

if TYPE_CHECKING:
    from collections.abc import Sequence

    from stackctl.stack import Stack

AFTER_ROTATION_STEP: Final = {
    "next": "The nodes trust both authorities. Give {}/ca.pem to every client, then: "
    "make rotate-authority STEP=switch",
    "switch": "The nodes and {}/operator have certificates of the new authority. Next: "
    "make rotate-authority STEP=finish",
    "finish": "The nodes and {}/ca.pem trust only the new authority.",
}


def operate(step: str, stack: Stack, options: Sequence[str]) -> None:
    """Run the step of this name in image/scripts/operate.sh."""
    storage = settings.FROM.read(os.environ) if step == "backups" else ""
    begin(stack)
    preflight.prepare(stack, build=False)
    with stack.operator(storage):
        must(stack.operate(step, *options))
        stack.take_files()


def rotate_authority(stack: Stack, options: Sequence[str]) -> None:
    """Take one step of the rotation, hand out the files and reload the nodes."""
    step, *rest = options or [""]
    if step not in AFTER_ROTATION_STEP:
        raise StackError(f"STEP is {step!r}: use STEP=next, then STEP=switch, then STEP=finish")
    begin(stack)
    preflight.prepare(stack, build=False)
    with stack.operator():
        done = stack.operate("rotate-authority", f"--{step}", *rest, capture=True)
        # Also if the step is refused: an interrupted run may have made it already.
        must(stack.operate("hand-out-certificates"))
        stack.take_files()
        for seat in stack.running_seats():
            must(stack.operate("reload", str(stack.node_id(seat))))
    must(done)
    say(AFTER_ROTATION_STEP[step].format(stack.shown))

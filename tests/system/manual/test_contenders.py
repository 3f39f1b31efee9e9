"""The judge of `contenders.py` finds the faults that it is for, and no others."""

import pytest

from system.manual.contenders import LIBRARIES, Judge, Route
from system.manual.production import Production


@pytest.mark.parametrize("library", LIBRARIES)
def test_judge_finds_a_stuck_lock_and_two_holders(network, library):
    prod = Production(network, has_application=False)
    judge = Judge(prod, session_seconds=6)
    first, second = judge.start(library), judge.start(library, Route.SIDECAR)
    lock = first.root + first.path("job")

    # A release, a restart and a crash pass the lock on.
    first.take("job")
    second.want("job")
    second.keep_writing()
    first.release("job")
    second.wait_until_holds("job")
    first.want("job")
    second.restart()
    first.wait_until_holds("job")
    first.kill()
    judge.check()
    second.wait_until_holds("job")

    second.release("job")
    prod.desk.run(f"quorate create -p {lock}/lock-0000000000")
    with pytest.raises(AssertionError, match="stays taken without a holder"):
        judge.check()
    prod.desk.run(f"quorate delete {lock}/lock-0000000000")

    first.start()
    first.wait_until_holds("job")
    second.want("job")
    prod.desk.run(f"quorate delete {first.root}{judge.queue(first.root, first.path('job'))[0]}")
    with pytest.raises(AssertionError, match=f"two holders: {second} has got"):
        judge.check()

"""Interrupts a call at every point where Python can act on Ctrl-C."""

import faulthandler
import itertools
import sys

HANG_S = 60


def interrupt_at_each_point(call):
    """Repeat `call`, and raise KeyboardInterrupt one point later each time. Yield after each.

    Python looks for signals when a function begins, and when a built-in one returns. Use a process
    of its own, because an interrupted `Thread.start` can leave a thread behind, and a hang ends it.
    """
    for point in itertools.count():
        points = itertools.count()

        def interrupt(frame, event, function, point=point, points=points):
            # Since 3.14, a profiler sees `with` take a lock. Python should act on no signal there.
            if event == "c_return" and function.__name__ == "__enter__" != frame.f_code.co_name:
                return
            if event in {"call", "c_return"} and next(points) == point:
                raise KeyboardInterrupt

        faulthandler.dump_traceback_later(HANG_S, exit=True)
        try:
            sys.setprofile(interrupt)
            call()
        except KeyboardInterrupt:
            pass
        except RuntimeError as error:  # An interrupted `Event.wait` can release its lock twice.
            if not isinstance(error.__context__, KeyboardInterrupt):
                raise
        finally:
            sys.setprofile(None)
        if next(points) <= point:
            return
        yield point

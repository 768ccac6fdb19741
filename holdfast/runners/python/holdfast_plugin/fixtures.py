"""Times the fixtures that several tests share, so that the first and the last of those tests don't pay for them.

The set-up of a class's, a module's or a package's fixture is divided evenly among the suite's tests that use it. The
durations of a file's tests then still add up to what the file costs, which the plan of the next run relies on. A
session's fixture costs every process the same, and is charged to no test.
"""

from time import CLOCK_MONOTONIC, clock_gettime
from typing import Any, Dict, List, Optional

import pytest

# Counting a fixture's users takes a pass over the suite, which a quicker fixture is not worth.
MIN_DIVIDED_SECONDS = 0.05


def now() -> float:
    """A clock that freezegun and time-machine leave alone."""
    return clock_gettime(CLOCK_MONOTONIC)


class SharedFixtures:
    def __init__(self) -> None:
        # All tests that the process has collected.
        self.suite: List[Any] = []
        # The seconds of each fixture since the last test ended.
        self.spent: Dict[str, float] = {}
        # What each user of a fixture is charged, while the fixture is set up.
        self.shares: Dict[Any, float] = {}
        # The shares of the fixtures that were torn down since the last test ended.
        self.ended_shares: Dict[Any, float] = {}
        # The fixture that is being timed. One that it asks for meanwhile counts as a part of it.
        self.timed: Any = None
        self.timed_since = 0.0

    def start(self, fixturedef: Any) -> None:
        if self.timed is None:
            self.timed, self.timed_since = fixturedef, now()

    def stop(self, fixturedef: Any) -> float:
        name = fixturedef.argname
        if self.timed is not fixturedef:
            return 0.0

        self.timed = None
        seconds = now() - self.timed_since
        self.spent[name] = self.spent.get(name, 0.0) + seconds
        return seconds

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any, request: Any) -> Any:
        if fixturedef.scope == "function":
            yield
            return

        self.start(fixturedef)
        yield
        seconds = self.stop(fixturedef)

        # Finalizers run in reverse order, so this one precedes the fixture's own teardown.
        fixturedef.addfinalizer(lambda: self.start(fixturedef))
        if fixturedef.scope != "session" and seconds >= MIN_DIVIDED_SECONDS:
            self.shares[fixturedef] = seconds / max(1, self.count_users(fixturedef.argname, request.node))

    def pytest_fixture_post_finalizer(self, fixturedef: Any) -> None:
        self.stop(fixturedef)
        if fixturedef in self.shares:
            self.ended_shares[fixturedef] = self.shares.pop(fixturedef)

    def count_users(self, name: str, scope: Any) -> int:
        users = (item for item in self.suite if name in getattr(item, "fixturenames", ()))
        return sum(scope in item.listchain() for item in users)

    def settle(self, item: Any, verdict: Optional[Dict[str, Any]]) -> Dict[str, float]:
        """Corrects the duration of a test that has just ended, and returns the seconds that fixtures took in it."""
        shares = {**self.ended_shares, **self.shares}
        spent = self.spent
        self.spent, self.ended_shares = {}, {}

        if verdict and (spent or shares):
            used = getattr(item, "fixturenames", ())
            share = sum(seconds for fixturedef, seconds in shares.items() if fixturedef.argname in used)
            own = max(0.0, verdict["seconds"] - sum(spent.values()))
            verdict["seconds"] = round(own + share, 6)
        return spent

"""What a seed draws: a site, and the faults that hit it."""

import random
from dataclasses import dataclass, replace

from .cluster import Layout
from .faults import (
    CLOCK_ERRORS,
    CLOCKS,
    FAMILIES,
    INFRASTRUCTURE,
    KINDS,
    NOWHERE,
    POWERED_OFF,
    TEN_MINUTES,
    WORKER_SCOPES,
    Harm,
    Kind,
)

HARMLESS_FAMILIES = ("harmless", "upkeep", "everyday")
# The families that always run the suite. The others run it with every fifth seed, which makes half of all trials.
SUITE_FAMILIES = ("runs", "team", "everyday")
# The families of eight seeds in twenty, by the seed's remainder.
FIXED_TURNS = {0: "runs", 2: "everyday", 5: "runs", 7: "alarms", 10: "team", 12: "everyday", 15: "runs", 17: "alarms"}
# Of the other seeds, even ones take the first list in turn and odd ones the second, so every run has the same mix.
EVEN_TURNS = ("harmless", "infrastructure", "workload", "infrastructure", "people", "infrastructure",
              "harmless", "infrastructure", "workload", "infrastructure", "people", "clocks")  # fmt: skip
ODD_TURNS = ("dependencies", "changes", "fleet", "upkeep", "dependencies", "changes",
             "fleet", "dependencies", "changes", "upkeep", "fleet", "dependencies")  # fmt: skip
# What `--only work` draws from, in turn.
WORK = "work"
WORK_TURNS = ("runs", "team", "everyday", "workload")
PLACES = {"leader": [0], "follower": [1], "another follower": [2], "two followers": [1, 2]}
# Faults that leave a second one visible, and those that may come second.
FIRST = ("host", "process", "disk", "link", "clients")
SECOND = ("daemon dead", "daemon frozen", "clock wrong", "process dead", "monitor dead", "monitor frozen")
# In this share of the trials of these families, one of these kinds comes once the first fault is over.
SEQUEL_SHARE = 0.4
SEQUEL_FAMILIES = ("runs", "team")
SEQUELS = ("workers dead", "main stays red", "mirror down", "test hangs")


@dataclass(frozen=True)
class Fault:
    kind: Kind
    scope: str
    # The hosts that it hits: 0 is the leader, and the followers come after it.
    places: tuple[int, ...]
    flaps: bool = False
    variant: str = ""
    # An index into the kind's strengths.
    strength: int = 0

    @property
    def amount(self) -> int:
        return self.kind.strengths[self.strength]

    @property
    def workers(self) -> set[int]:
        """The numbers of the workers that it hits, if it spares the others."""
        return WORKER_SCOPES.get(self.scope, set())

    def __str__(self) -> str:
        details = [self.scope, "intermittent" * self.flaps, self.variant]
        if self.kind.strengths:
            details.append(self.kind.unit.format(self.amount))
        return f"{self.kind.name} ({', '.join(filter(None, details))})"


@dataclass(frozen=True)
class Draw:
    layout: Layout
    faults: list[Fault]
    # The fault that hits the same site after it has recovered from the others.
    sequel: Fault | None = None

    def __str__(self) -> str:
        sequel = f", then {self.sequel}" if self.sequel else ""
        return f"{' + '.join(map(str, self.faults))}{sequel} on {self.layout}"

    @property
    def kind(self) -> Kind:
        return self.faults[0].kind

    @property
    def family(self) -> str:
        return family_of(self.kind)

    @property
    def is_harmless(self) -> bool:
        return self.family in HARMLESS_FAMILIES

    @property
    def clock_error(self) -> int:
        """The seconds by which some clock of the site is wrong."""
        if self.family == "clocks":
            return CLOCK_ERRORS[self.faults[0].variant.split(", ")[0]]
        return TEN_MINUTES * any(fault.kind.name == "clock wrong" for fault in self.faults)

    def recovers_alone(self) -> bool:
        """Whether service must return without an operator."""
        hosts = self.layout.hosts
        most = {"none": -1, "minority": hosts // 2, "all but one": hosts - 1, "all": hosts}
        return all(len(fault.places) <= most[fault.kind.survives] for fault in self.faults)

    def needs_person(self) -> bool:
        """Whether the pager has to hear of it, however the runs go."""
        if self.family == "clocks" or self.kind.receiver:
            # Their second fault is the death of all workers.
            return True
        if self.kind.pages != "may":
            return self.kind.pages == "must"

        # Without any host there is no daemon, and the site has no Prometheus that could send an alert instead.
        has_no_sender = self.kind.name == "host dead" and self.faults[0].scope == "all"
        return not self.recovers_alone() and not has_no_sender


def family_of(kind: Kind) -> str:
    return next(family for family, kinds in FAMILIES.items() if KINDS[kind.name] in kinds)


def draw(seed: int, only: str | None = None, strength: int | None = None) -> Draw:
    """The trial of a seed. `only` names a family, a kind or WORK to draw from, whichever family's turn it is.

    `strength` replaces the drawn one, as far as the kind's strengths go.
    """
    if only == WORK:
        only = WORK_TURNS[seed % len(WORK_TURNS)]
    drawn = draw_faults(seed, only or FIXED_TURNS.get(seed % 20))
    first, *others = drawn.faults
    if strength is not None and first.kind.strengths:
        first = replace(first, strength=min(strength, len(first.kind.strengths) - 1))

    is_about_runs = drawn.family in SUITE_FAMILIES
    layout = replace(drawn.layout, has_suite=is_about_runs or seed % 5 == 4, has_worker_addresses=is_about_runs)
    has_sequel = drawn.family in SEQUEL_FAMILIES and only not in KINDS and not first.kind.strengths
    return Draw(layout, [first, *others], draw_sequel(seed) if has_sequel else None)


def draw_sequel(seed: int) -> Fault | None:
    # These dice are its own, so that it has no bearing on the seed's first fault.
    dice = random.Random(f"after {seed}")
    if dice.random() >= SEQUEL_SHARE:
        return None

    kind = KINDS[dice.choice(SEQUELS)]
    return Fault(kind, "cluster", (), variant=dice.choice(kind.variants))


def draw_faults(seed: int, only: str | None) -> Draw:
    dice = random.Random(seed)
    turns = ODD_TURNS if seed % 2 else EVEN_TURNS
    kinds = [KINDS[only]] if only in KINDS else FAMILIES[only or turns[seed // 2 % len(turns)]]
    (kind,) = dice.choices(kinds, [1] if only in KINDS else [kind.weight for kind in kinds])

    hosts = 3 if kind.needs == "three hosts" else dice.choice([3, 3, 5])
    layout = Layout(hosts, kind.needs == "names" or dice.random() < 0.5, kind.needs == "secure" or dice.random() < 0.4)
    (scope,) = dice.choices(list(kind.scopes), list(kind.scopes.values()))
    count = {"cluster": 0, "minority": hosts // 2, "majority": hosts // 2 + 1, "all": hosts}.get(scope, 1)
    places = PLACES.get(scope) or sorted(dice.sample(range(hosts), count))
    if scope in WORKER_SCOPES:
        places = []

    if kind not in INFRASTRUCTURE:
        variant = dice.choice(kind.variants)
        layout = replace(layout, has_pool=True, daemons_know_monitor=dice.random() < 0.5)
        layout = replace(layout, is_separate=family_of(kind) in ODD_TURNS)
        if kind in CLOCKS or kind.receiver:
            if variant.endswith("at a start") and places:
                kind = replace(kind, passing=POWERED_OFF, restarts=True)
            # A second fault shows whether a page still gets through.
            paged = Fault(KINDS["workers dead"], "cluster", ())
            return Draw(layout, [Fault(kind, scope, tuple(places), variant=variant), paged])
        if kind.is_wrong_fix:
            return Draw(layout, [Fault(kind, scope, tuple(places)), Fault(KINDS[variant], "follower", (1,))])

        flaps = kind.can_flap and dice.random() < 0.4
        strength = dice.randrange(len(kind.strengths) or 1)
        return Draw(layout, [Fault(kind, scope, tuple(places), flaps, variant, strength)])

    if kind.name == "disk slow" and scope == "all":
        # No other voter could lead any faster.
        kind = replace(kind, pages="must", harm=Harm.SLOW_SUBMISSIONS)

    faults = [Fault(kind, scope, tuple(places), kind.can_flap and count == 1 and dice.random() < 0.4)]
    if count == 1 and kind.name.startswith(FIRST) and dice.random() < 0.25:
        name = dice.choice([name for name in SECOND if name != kind.name and (hosts == 5 or name != "process dead")])
        second = KINDS[name]
        is_at_desk = second.scopes is NOWHERE
        faults.append(Fault(second, "cluster" if is_at_desk else "another follower", () if is_at_desk else (2,)))
    return Draw(layout, faults)

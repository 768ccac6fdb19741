"""The ways in which a trial can fail. The score counts them apart, because a doubled note is no silent outage."""

from dataclasses import dataclass
from enum import StrEnum


class Failure(StrEnum):
    # A person was needed, and no notification came.
    UNTOLD = "untold"
    # The fault was shown or sent, but not in time.
    LATE = "late"
    # A notification or a call for an operator, although nobody was needed.
    NEEDLESS = "needless"
    FALSE_ALL_CLEAR = "false all-clear"
    # A headline, cause, place, severity, record or piece of advice that is untrue.
    FALSE_STATEMENT = "false statement"
    # One fault has several notifications, incidents or records.
    REPEATED = "repeated"
    LOST_WRITE = "lost write"
    HARMFUL_STEP = "harmful step"
    WRONG_GREEN = "wrong green"
    # The severity is lower than the harm demands, or than that of a weaker fault.
    TOO_MILD = "too mild"
    # Something that the operator needs is left out, such as the place, the error or the record.
    OMISSION = "omission"
    # A good commit is red, or a healthy test is called flaky.
    WRONG_RED = "wrong red"
    # The headline or a note keeps changing under a fault that does not.
    FLAPPING = "flapping"
    # The service, the runs or the calm do not return.
    NO_RECOVERY = "no recovery"
    # The harness could not finish the trial.
    BROKEN_TRIAL = "broken trial"


@dataclass(frozen=True, order=True)
class Miss:
    failure: Failure
    # For people only: no rule and no figure reads it.
    text: str

    def __str__(self) -> str:
        return f"{self.failure}: {self.text}"

"""Keeps the values of variables that were passed by name off a worker's disk, and out of the names of tests.

The worker masks all that a batch reports.
"""

import functools
import json
import os
import re
import tempfile
from typing import List

from _pytest import capture

MIN_VALUE_CHARS = 8


def read_values() -> List[str]:
    names = json.loads(os.environ.get("HOLDFAST_VARIABLES", "{}")).get("names", ())
    values = [os.environ.get(name, "") for name in names]
    values += [password for value in values for password in re.findall(r"://[^:]*:(.*)@", value)]
    return sorted((value for value in values if len(value) >= MIN_VALUE_CHARS), key=len, reverse=True)


# Read before the project can change the environment. The longest comes first, because it may contain another.
VALUES = read_values()


def capture_output_in(folder: str) -> None:
    """pytest captures output in temporary files. If there are values, the job's folder is in memory."""
    if VALUES:
        vars(capture)["TemporaryFile"] = functools.partial(tempfile.TemporaryFile, dir=folder)


def masked_name(nodeid: str) -> str:
    """Hides the values among a test's parameters. The rest of its name comes from the project's source."""
    function, bracket, parameters = nodeid.partition("[")
    for value in VALUES:
        for spelling in value, value.encode("unicode_escape").decode():
            parameters = parameters.replace(spelling, "***")
    return function + bracket + parameters

"""Keeps the values of variables that were passed by name off a worker's disk, and out of the names of tests.

The worker masks all that a batch reports.
"""

import base64
import functools
import json
import os
import re
import tempfile
from typing import List
from urllib.parse import quote, quote_plus, unquote, unquote_plus

from _pytest import capture

MIN_VALUE_CHARS = 8
# A URL's password up to its first and its last `@`, a token in the place of its user, and a secret after its key.
INNER_SECRETS = (
    r"://[^:]*:(.*?)@",
    r"://[^:]*:(.*)@",
    r"://([^:/@]{16,})(?::[^@]*)?@",
    r"""(?i)(?:pass|pwd|secret|token|key|sig|auth|cred)\w*=['"]?([^\s;&?#'"]+)""",
)


def secrets_in(value: str) -> List[str]:
    """The value, and the passwords and tokens within it, as given and decoded."""
    inner = [secret for pattern in INNER_SECRETS for secret in re.findall(pattern, value)]
    return [value, *inner, *map(unquote, inner), *map(unquote_plus, inner)]


def spellings_of(secret: str) -> List[str]:
    raw = os.fsencode(secret)
    escaped = [secret.encode("unicode_escape").decode(), repr(raw)[2:-1], base64.b64encode(raw).decode()]
    return [secret, *escaped, quote(raw), quote(raw, safe=""), quote_plus(raw)]


def read_values() -> List[str]:
    names = json.loads(os.environ.get("HOLDFAST_VARIABLES", "{}")).get("names", ())
    secrets = [secret for name in names for secret in secrets_in(os.environ.get(name, ""))]
    spellings = [text for secret in secrets if len(secret) >= MIN_VALUE_CHARS for text in spellings_of(secret)]
    return sorted(dict.fromkeys(spellings), key=len, reverse=True)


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
        parameters = parameters.replace(value, "***")
    return function + bracket + parameters

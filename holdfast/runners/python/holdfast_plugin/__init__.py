"""Runs a pytest suite through Holdfast, in the roles that projects and plugins know from pytest-xdist.

The process on the client lists the tests and stays alive as the `controller`. Each `batch` looks like an xdist worker
and records pytest's reports, which the controller replays. pytest, its configuration and its plugins are the user's.
They may be as old as Python 3.6 and pytest 3.10.
"""

import json
import os
import sys
from typing import Any


def pytest_plugin_registered(manager: Any) -> None:
    """Takes the role that the job names. This is the first hook, so no conftest has been imported yet."""
    if "HOLDFAST_PYTEST" not in os.environ:
        return
    with open(os.environ.pop("HOLDFAST_PYTEST"), encoding="utf-8") as file:
        job = json.load(file)
    # The tests get the environment that pytest has without us.
    sys.path[:] = [path for path in sys.path if path != job["folder"]]
    if os.environ.pop("HOLDFAST_PYTEST_AS_MODULE", None):
        job["python_path"] = job["python_path"].partition(":")[2] or None
    if job["python_path"] is None:
        os.environ.pop("PYTHONPATH", None)
    else:
        os.environ["PYTHONPATH"] = job["python_path"]

    if job["role"] == "describe":
        from .environment import describe

        with open(os.path.join(job["folder"], "environment.json"), "w", encoding="utf-8") as file:
            json.dump(describe(job["modules"]), file)
        os._exit(0)
    elif job["role"] == "controller":
        from .controller import Controller

        manager.register(Controller(job))
    elif job["role"] == "shared":
        from .sharing import SharedCollection

        manager.register(SharedCollection(job))
    else:
        from .batch import Batch

        manager.register(Batch(job))

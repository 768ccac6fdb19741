"""The project that the CI job tests. Its tests pass, and take long enough to be interrupted."""

import time
from pathlib import Path


def look_up(article: str) -> None:
    time.sleep(1)
    assert article in Path(__file__).with_name("articles.txt").read_text().split()


def test_apples() -> None:
    look_up("apples")


def test_bread() -> None:
    look_up("bread")


def test_cheese() -> None:
    look_up("cheese")


def test_dates() -> None:
    look_up("dates")


def test_eggs() -> None:
    look_up("eggs")


def test_figs() -> None:
    look_up("figs")

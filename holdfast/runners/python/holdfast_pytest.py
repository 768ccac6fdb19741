"""The module that pytest loads with `-p`. The plugin is a separate package, which pytest then does not rewrite."""

from holdfast_plugin import pytest_plugin_registered

__all__ = ["pytest_plugin_registered"]

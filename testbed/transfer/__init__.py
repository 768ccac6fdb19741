"""The benchmark of sending a project to workers."""

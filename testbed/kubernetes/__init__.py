"""Everyday events on a real Kubernetes, judged by what a CI job, a client and an operator experience."""

"""The judge for gray failures: faults drawn from a seed, on hosts made of namespaces. See `./dev chaos hosts`."""

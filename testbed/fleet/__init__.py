"""The benchmark of large fleets: real nodes and clients, with workers that are simulated over the real protocol."""

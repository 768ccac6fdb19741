#!/bin/sh
# In the debug builds of ./dev, cargo compiles the workspace's own crates through this script.
#
# The tests spend their time in a node, so optimizing its busy crates saves more than it costs. A profile can't do that:
# it would optimize their test code too, and slow down every edit under plain cargo.
case "${CARGO_PKG_NAME:-} $* " in
    *" --test "*) ;;
    api-types\ * | listener\ * | coordinator-core\ * | coordinator-http\ * | coordinator-node\ * | coordinator-store\ * | coordinator-telemetry\ *)
        set -- "$@" -C opt-level=1 -C debug-assertions=on ;;
esac
# Clippy's compiler gives the lints with the build; `cargo clippy` would compile every dependency a second time.
# One code unit takes less processor time than sixteen.
exec clippy-driver "$@" -C codegen-units=1

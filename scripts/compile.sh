#!/bin/sh
# In the debug builds of ./dev, cargo compiles the workspace's own crates through this script.

# One code unit takes less processor time than sixteen.
set -- "$@" -C codegen-units=1

# A profile that optimizes a crate optimizes its test code too, which takes longer than those tests run.
case " $* " in
    *" --test "*)
        case " $* " in *" opt-level=1 "*) set -- "$@" -C opt-level=0 ;; esac ;;
esac

# Clippy's compiler gives the lints with the build; `cargo clippy` would compile every dependency a second time.
# A library is linted when it is compiled again with its unit tests, so `./dev up` does not wait for that.
case " $* " in
    *" --crate-type lib "*) exec "$@" ;;
    *) exec clippy-driver "$@" ;;
esac

# shellcheck shell=bash
# Sourced by ./dev: builds the programs and the book.

target_folder() { printf '%s' "${CARGO_TARGET_DIR:-$root/target}"; }

# Further options of `cargo_debug`. `up` leaves them out.
quick_node=(--config .config/quick-node.toml)

# Runs cargo so that `up` and `test` share what they compile. Only coordinator-failpoints can arm a failpoint.
cargo_debug() { # COMMAND [ARGUMENTS...]
    local verb=("$1") wrapper=()
    [ "$1" != nextest ] || verb+=(run)
    ! clippy-driver --version >/dev/null 2>&1 || wrapper=(--config 'build.rustc-workspace-wrapper="scripts/compile.sh"')
    # shellcheck disable=SC2046 # features is one word or none
    CARGO_INCREMENTAL=0 cargo "${verb[@]}" "${wrapper[@]}" "${quick_node[@]}" --locked --workspace \
        --features=coordinator/failpoints $(features) "${@:2}"
}

build_programs() { # PROFILE (release, debug or dist) [--bin MORE...]
    local programs=(--bin={coordinator,holdfast,monitor,recovery} "${@:2}")
    if [ "$1" = debug ]; then
        # An example gives the dependencies the features that the tests need.
        cargo_debug build "${programs[@]}" --example staged_cluster
    else
        # With --workspace the dependencies get the same features whichever programs are built, so they are compiled once.
        # shellcheck disable=SC2046 # features is one word or none
        cargo build --locked --profile "$1" --workspace "${programs[@]}" $(features)
    fi
}

build() {
    local profile=release
    while [ $# -gt 0 ]; do
        case "$1" in
            --bundled) choose_bundled ;;
            --profile) [ $# -ge 2 ] || fail "--profile wants release, debug or dist"; profile=$2; shift ;;
            --profile=*) profile=${1#*=} ;;
            *) fail "build takes --bundled and --profile release|debug|dist, not: $1" ;;
        esac
        shift
    done
    case "$profile" in release | debug | dist) ;; *) fail "--profile is release, debug or dist, not: $profile" ;; esac
    setup
    build_programs "$profile" --bin=testbed
    say "programs: $(target_folder)/$profile/{coordinator,holdfast,monitor,recovery,testbed}"
}

profile_among() { # the value of --profile among the arguments; release without one
    local profile=release
    while [ $# -gt 0 ]; do
        case "$1" in
            --profile) profile=${2:-} ;;
            --profile=*) profile=${1#*=} ;;
        esac
        shift
    done
    case "$profile" in release | debug) printf '%s' "$profile" ;; *) fail "--profile is release or debug, not: $profile" ;; esac
}

# The coordinator that can be ended at chosen points: a program of its own beside the real one.
build_failpoints() { # PROFILE (release or debug)
    [ "$1" != debug ] || { build_programs debug --bin=coordinator-failpoints; return; }
    local extra=coordinator/failpoints
    [ ! -f .duckdb/bundled ] || extra+=,coordinator/bundled
    cargo build --locked --profile "$1" --workspace --bin coordinator-failpoints --features "$extra"
}

docs() {
    case "${1:-}" in
        '') book ;;
        --samples) samples "${@:2}" ;;
        *) fail "docs takes --samples or nothing" ;;
    esac
}

samples() {
    python_package pytest "$pytest_version" || fail "pytest could not be installed (python3 with venv and pip)"
    # A mistake in a page is reported before the build.
    python3 testbed/samples/main.py markup
    npm_packages web/tests || fail "the pictures need npm and node"
    chromium_program || fail "the pictures need Chromium (Debian package chromium)"

    setup
    build_programs debug
    python3 testbed/samples/main.py write --pictures --programs "$(target_folder)/debug" "$@"
}

book() {
    command -v mdbook >/dev/null \
        || fail "mdbook is missing: cargo install mdbook --locked, or the package mdbook of conda-forge"
    mdbook build
    say "open $root/target/book/index.html"
}

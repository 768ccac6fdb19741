# shellcheck shell=bash
# Sourced by ./dev: builds the programs, a release and the book.

target_folder() { printf '%s' "${CARGO_TARGET_DIR:-$root/target}"; }

# Runs cargo so that `up` and `test` share all that they compile. Only coordinator-failpoints can arm a failpoint.
cargo_debug() { # COMMAND [ARGUMENTS...]
    local verb=("$1") wrapper=()
    [ "$1" != nextest ] || verb+=(run)
    ! clippy-driver --version >/dev/null 2>&1 || wrapper=(--config 'build.rustc-workspace-wrapper="scripts/compile.sh"')
    # shellcheck disable=SC2046 # features is one word or none
    CARGO_INCREMENTAL=0 cargo "${verb[@]}" "${wrapper[@]}" --locked --workspace --features=coordinator/failpoints $(features) "${@:2}"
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

# What people install. The Debian package says which file goes where; archive and image are made of it.
cargo_deb_version=3.8.0
cargo_zigbuild_version=0.24.1
release() {
    local profile target=x86_64-unknown-linux-gnu version name shell built=debug deb=(--profile dev)
    profile=$(profile_among "$@")
    [ "$(platform)" = linux-x64 ] || fail "releases are made on Linux with an x86-64 processor"
    setup
    [ ! -f .duckdb/bundled ] || fail "a release ships the prebuilt libduckdb; remove .duckdb/bundled and run ./dev setup"
    version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
    if [ "$profile" = debug ]; then
        build_programs debug --bin=testbed
    else
        python_package cargo-zigbuild "$cargo_zigbuild_version" || fail "cargo-zigbuild is missing (PyPI)"
        HOLDFAST_BUILD="$version ($(git describe --always --dirty --abbrev=10))"
        export HOLDFAST_BUILD
        # zig has the headers and stubs of old versions of glibc.
        PATH="$root/.tools/cargo-zigbuild/bin:$PATH" cargo zigbuild --locked --profile dist --target "$target.2.31" \
            -p coordinator -p coordinator-cli -p monitor -p recovery --bins
        deb=(--profile dist --target "$target")
        built=$target/dist
    fi
    if [ ! -x ".tools/cargo-deb/bin/cargo-deb" ]; then
        cargo install --locked --debug --root .tools/cargo-deb \
            --target-dir .tools/cargo-deb/target "cargo-deb@$cargo_deb_version"
        rm -rf .tools/cargo-deb/target
    fi
    rm -rf release
    mkdir -p release/completions
    for shell in bash zsh fish; do
        "$(target_folder)/$built/holdfast" completions "$shell" >"release/completions/$shell"
    done
    cp "${DUCKDB_LIB_DIR:-.duckdb}/libduckdb.so" release/
    [ "$profile" != debug ] || deb+=(--fast)
    .tools/cargo-deb/bin/cargo-deb --no-build --locked -p coordinator "${deb[@]}" --output release
    name=holdfast-$version-linux-x64
    rm -r release/libduckdb.so release/completions
    dpkg-deb -x release/*.deb release/root
    cp release/root/usr/bin/holdfast "release/$name"
    tar -C release/root --owner=0 --group=0 --transform "s|^\./usr|$name|" -czf "release/$name.tar.gz" ./usr
    (cd release && sha256sum ./*.deb ./*.tar.gz "$name" | sed 's|\./||' >SHA256SUMS && cat SHA256SUMS)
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

book() {
    command -v mdbook >/dev/null \
        || fail "mdbook is missing: cargo install mdbook --locked, or the package mdbook of conda-forge"
    mdbook build
    say "open $root/target/book/index.html"
}

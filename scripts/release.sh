# shellcheck shell=bash
# Sourced by ./dev: makes a release.

cargo_deb_version=3.8.0
cargo_zigbuild_version=0.24.1
release_target=x86_64-unknown-linux-gnu

# Prints the path of an llvm-profdata with rustc's version of LLVM: rustup's, or conda-forge's.
profile_merger() {
    local program major
    program=$(rustc --print target-libdir)/../bin/llvm-profdata
    if [ ! -x "$program" ] && command -v micromamba >/dev/null; then
        major=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
        program=$root/.tools/llvm-$major/bin/llvm-profdata
        [ -x "$program" ] || micromamba create -y -q -p "$root/.tools/llvm-$major" -c conda-forge "llvm-tools=$major" >&2
    fi
    [ -x "$program" ] && printf '%s' "$program"
}

# Compiles the four programs for glibc 2.31, of which zig has the headers and stubs.
build_portable() { # PROFILE CARGO-ARGUMENTS...
    python_package cargo-zigbuild "$cargo_zigbuild_version" || fail "cargo-zigbuild is missing (PyPI)"
    PATH="$root/.tools/cargo-zigbuild/bin:$PATH" cargo zigbuild --locked --profile "$1" --target "$release_target.2.31" \
        -p coordinator -p cli -p monitor -p recovery "${@:2}"
}

# Profile-guided optimization: builds a coordinator that counts what it runs, benchmarks it, and compiles the
# programs for those counts. Both builds need the same packages. Otherwise their symbols differ, and LLVM silently
# ignores the profile.
build_with_pgo() {
    local merger counts built
    merger=$(profile_merger) || fail "llvm-profdata is missing: rustup component add llvm-tools"
    # With that variable, the debug programs would not find the library in this checkout.
    (unset HOLDFAST_BUILD && build_programs debug --bin=testbed)

    # zig can't link the profiler's runtime.
    CARGO_ENCODED_RUSTFLAGS=$'-Cprofile-generate\x1f-Clinker=cc' build_portable dist --bin coordinator
    built=$(target_folder)/$release_target/dist
    counts=$(realpath "$(target_folder)")/pgo
    rm -rf "$counts"
    mkdir "$counts"
    LLVM_PROFILE_FILE=$counts/%m.profraw HOLDFAST_BIN_DIR=$built LD_LIBRARY_PATH=${DUCKDB_LIB_DIR:-$root/.duckdb} \
        "$(target_folder)/debug/testbed" bench --cases writes,batches,reads,life --clients 1,256 --runs 1 --seconds 2 \
        --json "$counts/bench.json"
    "$merger" merge --output "$counts/merged.profdata" "$counts"/*.profraw

    # Unlike RUSTFLAGS, this variable allows spaces in a path.
    CARGO_ENCODED_RUSTFLAGS=-Cprofile-use=$counts/merged.profdata build_portable dist --bins
    # LLVM puts the functions that the profile shows to be busy into sections of this name.
    [ -n "$(find "$built/deps" -name 'libcoordinator_core-*.rlib' -newer "$counts/merged.profdata" -exec grep -lF .text.hot. {} +)" ] \
        || fail "the compiler ignored $counts/merged.profdata: make the two builds in scripts/release.sh agree"
}

# The Debian package says which file goes where. Everything else is made of its content, in release/root.
make_debian_package() { # FOLDER-OF-THE-PROGRAMS CARGO-DEB-ARGUMENTS...
    local shell
    if [ ! -x ".tools/cargo-deb/bin/cargo-deb" ]; then
        # Only its compressor has work to do.
        cargo install --locked --debug --config profile.dev.debug=false --config profile.dev.package.lzma-sys.opt-level=2 \
            --root .tools/cargo-deb --target-dir .tools/cargo-deb/target "cargo-deb@$cargo_deb_version"
        rm -rf .tools/cargo-deb/target
    fi

    mkdir -p release/completions
    for shell in bash zsh fish; do
        "$1/holdfast" completions "$shell" >"release/completions/$shell"
    done
    cp "${DUCKDB_LIB_DIR:-.duckdb}/libduckdb.so" release/
    .tools/cargo-deb/bin/cargo-deb --no-build --locked -p coordinator "${@:2}" --output release
    rm -r release/libduckdb.so release/completions
    dpkg-deb -x release/*.deb release/root
}

# What people install.
release() {
    local profile version name tool wheel_platform=manylinux_2_31_x86_64
    case "$*" in
        '' | '--profile release' | --profile=release) profile=release ;;
        '--profile debug' | --profile=debug) profile=debug ;;
        --pgo) profile=dist ;;
        *) fail "release takes --pgo, --profile debug or nothing, not: $*" ;;
    esac
    [ "$(platform)" = linux-x64 ] || fail "releases are made on Linux with an x86-64 processor"
    for tool in python3 dpkg-deb; do
        command -v "$tool" >/dev/null || fail "a release needs $tool, which is missing"
    done
    setup --prebuilt

    version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
    if [ "$profile" = debug ]; then
        build_programs debug
        rm -rf release
        make_debian_package "$(target_folder)/debug" --profile dev --fast
        wheel_platform=linux_x86_64
    else
        HOLDFAST_BUILD="$version ($(git describe --always --dirty --abbrev=10))"
        export HOLDFAST_BUILD
        if [ "$profile" = dist ]; then build_with_pgo; else build_portable release --bins; fi
        rm -rf release
        make_debian_package "$(target_folder)/$release_target/$profile" --profile "$profile" --target "$release_target"
    fi

    name=holdfast-$version-linux-x64
    cp release/root/usr/bin/holdfast "release/$name"
    tar -C release/root --owner=0 --group=0 --transform "s|^\./usr|$name|" -czf "release/$name.tar.gz" ./usr
    python3 -B scripts/wheels.py release/root/usr "$wheel_platform" release
    (cd release && sha256sum ./*.deb ./*.tar.gz ./*.whl "$name" | sed 's|\./||' >SHA256SUMS && cat SHA256SUMS)
}

# shellcheck shell=bash
# Sourced by ./dev: makes a release.

cargo_deb_version=3.8.0
cargo_zigbuild_version=0.24.1

# Sets the names that Debian and containers, npm, and compilers and wheels have for the release's architecture.
choose_architecture() { # NAME
    case "$1" in
        amd64 | x86_64 | x64) release_arch=amd64 release_platform=linux-x64 release_machine=x86_64 ;;
        arm64 | aarch64) release_arch=arm64 release_platform=linux-arm64 release_machine=aarch64 ;;
        *) fail "a release is for amd64 or arm64, not for: $1" ;;
    esac
    release_target=$release_machine-unknown-linux-gnu
    release_root=release/root-$release_arch
}

is_cross_build() { [ "$release_platform" != "$(platform)" ]; }

# Checks the tools for another architecture, fetches its DuckDB, and points the build at that.
prepare_cross_build() {
    local folder=$root/.duckdb/$release_platform strip=$release_machine-linux-gnu-strip
    [ -d "$(rustc --print target-libdir --target "$release_target")" ] \
        || fail "Rust has no standard library for $release_arch. Run: rustup target add $release_target"
    command -v "$strip" >/dev/null || fail "$strip is missing (Debian package binutils-${release_machine/_/-}-linux-gnu)"
    if [ ! -f "$folder/libduckdb.so" ] || [ "$(sha256_of "$folder/libduckdb.so")" != "$(pinned_hash "$release_platform")" ]; then
        library_from_npm "$release_platform" "$folder" || fail "could not fetch DuckDB for $release_arch; that needs npm and a registry"
    fi

    # The shells' completions are printed by a command that runs on this machine.
    build_programs debug
    export DUCKDB_LIB_DIR=$folder
}

# Empties release/, except for the other architecture's files if they are of this build.
clear_release_folder() { # BUILD
    [ "$(cat release/.build 2>/dev/null)" = "$1" ] || rm -rf release
    rm -rf release/root "$release_root" release/holdfast*{"$release_arch","$release_platform","$release_machine"}*
    mkdir -p release
    printf '%s\n' "$1" >release/.build
}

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
    [ -n "$(find "$built/build" -name 'libcoordinator_core-*.rlib' -newer "$counts/merged.profdata" -exec grep -lF .text.hot. {} +)" ] \
        || fail "the compiler ignored $counts/merged.profdata: make the two builds in scripts/release.sh agree"
}

# The Debian package says which file goes where. Everything else is made of its content, in release/root-ARCH.
make_debian_package() { # FOLDER-OF-PROGRAMS-THAT-RUN-HERE CARGO-DEB-ARGUMENTS...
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
    python3 -B scripts/notices.py "$release_target" >release/THIRD-PARTY-NOTICES
    .tools/cargo-deb/bin/cargo-deb --no-build --locked -p coordinator "${@:2}" --output release
    rm -r release/{libduckdb.so,completions,THIRD-PARTY-NOTICES}
    dpkg-deb -x release/*_"$release_arch".deb "$release_root"
}

# Builds the Dockerfile with the release's files, and saves the image for `docker load`.
save_image() { # BUILDER VERSION
    local image=holdfast:$2
    "$1" build --platform "linux/$release_arch" --build-arg "TARGETARCH=$release_arch" --tag "$image" .
    "$1" save "$image" | gzip >"release/holdfast-$2-image-$release_arch.tar.gz"
}

# What people install.
release() {
    local profile=release architecture version build name tool runs_here wheel_platform builder='' with_chart=''
    architecture=$(uname -m)
    while [ $# -gt 0 ]; do
        case "$1" in
            --pgo) profile=dist ;;
            --profile) profile=$(profile_among "$1" "${2:-}"); shift ;;
            --profile=*) profile=$(profile_among "$1") ;;
            --arch) [ $# -ge 2 ] || fail "--arch wants amd64 or arm64"; architecture=$2; shift ;;
            --arch=*) architecture=${1#*=} ;;
            --image) builder=$(command -v docker || command -v podman) || fail "--image needs docker or podman" ;;
            --chart) helm_program || fail "--chart needs helm"; with_chart=yes ;;
            *) fail "release takes --arch amd64|arm64, --image, --chart, and --pgo or --profile debug, not: $1" ;;
        esac
        shift
    done
    [[ $(platform) == linux-* ]] || fail "releases are made on Linux, with an x86-64 or arm64 processor"
    choose_architecture "$architecture"
    if is_cross_build && [ "$profile" != release ]; then
        fail "--pgo and --profile debug work only for this machine's architecture, not for $release_arch"
    fi
    for tool in python3 dpkg-deb; do
        command -v "$tool" >/dev/null || fail "a release needs $tool, which is missing"
    done
    setup --prebuilt

    version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
    build="$version ($(git describe --always --dirty --abbrev=10))"
    if [ "$profile" = debug ]; then
        build+=" debug"
        build_programs debug
        clear_release_folder "$build"
        make_debian_package "$(target_folder)/debug" --profile dev --fast
        wheel_platform=linux_$release_machine
    else
        runs_here=$(target_folder)/$release_target/$profile
        if is_cross_build; then
            prepare_cross_build
            runs_here=$(target_folder)/debug
        fi
        export HOLDFAST_BUILD=$build
        if [ "$profile" = dist ]; then build_with_pgo; else build_portable release --bins; fi
        clear_release_folder "$build"
        make_debian_package "$runs_here" --profile "$profile" --target "$release_target"
        wheel_platform=manylinux_2_31_$release_machine
    fi

    name=holdfast-$version-$release_platform
    cp "$release_root/usr/bin/holdfast" "release/$name"
    tar -C "$release_root" --owner=0 --group=0 --transform "s|^\./usr|$name|" -czf "release/$name.tar.gz" ./usr
    python3 -B scripts/wheels.py "$release_root/usr" "$wheel_platform" release
    [ -z "$builder" ] || save_image "$builder" "$version"
    [ -z "$with_chart" ] || PATH="$PATH:$root/.tools/helm/bin" helm package deploy/helm/holdfast --destination release

    # A builder of images that names no architecture takes this machine's files.
    choose_architecture "$(uname -m)"
    [ ! -d "$release_root" ] || ln -s "${release_root#release/}" release/root
    (cd release && sha256sum holdfast* | tee SHA256SUMS)
}
